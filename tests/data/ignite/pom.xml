<!-- The server that tests/cli/ignite_server.rs starts. -->
<project>
  <modelVersion>4.0.0</modelVersion>
  <groupId>leasehold</groupId>
  <artifactId>ignite-server</artifactId>
  <version>1</version>
  <dependencies>
    <dependency>
      <groupId>org.apache.ignite</groupId>
      <artifactId>ignite-runner</artifactId>
      <version>3.1.0</version>
    </dependency>
  </dependencies>
</project>
