package bench;

import java.security.MessageDigest;
import java.util.*;
import java.util.concurrent.TimeUnit;
import org.apache.ignite.internal.hlc.HybridTimestamp;
import org.apache.ignite.internal.placementdriver.leases.*;
import org.apache.ignite.internal.replicator.TablePartitionId;
import org.openjdk.jmh.annotations.*;

/** The released serializer on the workload `reference`. benches/ignite.rs runs it. */
@Fork(value = 1, jvmArgsAppend = {"--add-opens=java.base/java.nio=ALL-UNNAMED", "--add-opens=java.base/java.lang=ALL-UNNAMED"})
@State(Scope.Benchmark)
@BenchmarkMode(Mode.AverageTime)
@OutputTimeUnit(TimeUnit.MICROSECONDS)
public class LeaseBatchBenchmark {
    // The seed is fitted, so that the batch has the two sizes in IGNITE-23496.
    long state = 35750;
    @Param({"false", "true"})
    boolean shuffled;
    LeaseBatch batch;
    byte[] bytes;

    /** SplitMix64, reduced to 0..n. */
    int random(int n) {
        long z = state += 0x9E3779B97F4A7C15L;
        z = (z ^ z >>> 30) * 0xBF58476D1CE4E5B9L;
        z = (z ^ z >>> 27) * 0x94D049BB133111EBL;
        return (int) Long.remainderUnsigned(z ^ z >>> 31, n);
    }

    @Setup
    public void setup() throws Exception {
        long expiration = 1729500005000L;
        String[] names = new String[4];
        UUID[] ids = new UUID[4];
        for (int node = 1; node <= 3; node++) {
            names[node] = "metanode-0" + node;
            ids[node] = new UUID(0x1111111111111111L * node, 0xA0A0A0A0A0A0A0A0L + node);
        }
        List<Lease> leases = new ArrayList<>();
        for (int table = 1; table <= 1000; table++) {
            for (int partition = 0; partition < 25; partition++) {
                int holder = 1 + random(3);
                boolean hasCandidate = random(2) == 1;
                int candidate = 1 + random(3);
                int period = 1 + random(5000);
                leases.add(new Lease(
                        names[holder], ids[holder],
                        new HybridTimestamp(expiration - period, 0), new HybridTimestamp(expiration, 0),
                        !hasCandidate, true, hasCandidate ? names[candidate] : null,
                        new TablePartitionId(table, partition)));
            }
        }
        if (shuffled) {
            // benches/ignite.rs makes the same permutation.
            state = 0;
            for (int last = leases.size() - 1; last > 0; last--) {
                Collections.swap(leases, last, random(last + 1));
            }
        }
        batch = new LeaseBatch(leases);
        bytes = batch.bytes();
        System.out.println(bytes.length + " bytes, " + HexFormat.of().formatHex(MessageDigest.getInstance("SHA-256").digest(bytes)));
    }

    @Benchmark
    public byte[] encode() { return batch.bytes(); }

    @Benchmark
    public LeaseBatch decode() { return LeaseBatch.fromBytes(bytes); }
}
