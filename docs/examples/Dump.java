import java.io.BufferedOutputStream;
import java.io.FileDescriptor;
import java.io.FileOutputStream;
import java.io.IOException;
import java.io.OutputStream;
import org.rocksdb.RocksDB;
import org.rocksdb.RocksDBException;

/**
 * Prints the metastorage of Apache Ignite 3 for `leasehold import`, as `ldb --hex scan` does.
 * It needs a JDK, 11 or later, and the RocksDB jar that Ignite ships.
 *
 * The output has the passwords of the cluster, not encrypted.
 */
public class Dump {
    private static final byte[] DIGITS = "0123456789ABCDEF".getBytes();

    public static void main(String[] arguments) throws IOException, RocksDBException {
        if (arguments.length != 1) {
            System.err.println("usage: java -cp rocksdbjni-VERSION.jar Dump.java DIRECTORY");
            System.exit(2);
        }
        RocksDB.loadLibrary();
        // System.out would hide errors, such as a full disk.
        try (var out = new BufferedOutputStream(new FileOutputStream(FileDescriptor.out));
                var database = RocksDB.openReadOnly(arguments[0]);
                var entries = database.newIterator()) {
            for (entries.seekToFirst(); entries.isValid(); entries.next()) {
                writeHex(out, "0x", entries.key());
                writeHex(out, " ==> 0x", entries.value());
                out.write('\n');
            }
            // Throws if a damaged file has ended the loop.
            entries.status();
        }
    }

    private static void writeHex(OutputStream out, String prefix, byte[] bytes) throws IOException {
        var digits = new byte[2 * bytes.length];
        for (int i = 0; i < bytes.length; i++) {
            digits[2 * i] = DIGITS[(bytes[i] >> 4) & 0xF];
            digits[2 * i + 1] = DIGITS[bytes[i] & 0xF];
        }
        out.write(prefix.getBytes());
        out.write(digits);
    }
}
