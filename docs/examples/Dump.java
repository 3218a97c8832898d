import java.io.BufferedOutputStream;
import java.io.FileDescriptor;
import java.io.FileOutputStream;
import java.io.IOException;
import java.io.OutputStream;
import org.rocksdb.RocksDB;
import org.rocksdb.RocksDBException;

/**
 * Prints the metastorage of Apache Ignite 3, so that `leasehold import` can read it.
 * The output has the same form as the output of RocksDB's `ldb --hex scan`.
 * You need JDK 11 or later, and the RocksDB jar that comes with Ignite.
 *
 * Keep the output private, because it contains the cluster's passwords without encryption.
 */
public class Dump {
    private static final byte[] DIGITS = "0123456789ABCDEF".getBytes();

    public static void main(String[] arguments) throws IOException, RocksDBException {
        if (arguments.length != 1) {
            System.err.println("usage: java -cp rocksdbjni-VERSION.jar Dump.java DIRECTORY");
            System.exit(2);
        }
        RocksDB.loadLibrary();
        // Avoid System.out, because it would hide write errors such as a full disk.
        try (var out = new BufferedOutputStream(new FileOutputStream(FileDescriptor.out));
                var database = RocksDB.openReadOnly(arguments[0]);
                var entries = database.newIterator()) {
            for (entries.seekToFirst(); entries.isValid(); entries.next()) {
                writeHex(out, "0x", entries.key());
                writeHex(out, " ==> 0x", entries.value());
                out.write('\n');
            }
            // A damaged file also ends the loop. In that case, this call throws an exception.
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
