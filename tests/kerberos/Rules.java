// Checks the expected results of the principal rules in a file against Kafka's implementation.

import java.nio.file.Files;
import java.nio.file.Path;
import java.util.List;
import org.apache.kafka.common.security.kerberos.KerberosName;
import org.apache.kafka.common.security.kerberos.KerberosShortNamer;

public class Rules {
    public static void main(String[] arguments) throws Exception {
        int wrong = 0;
        for (String line : Files.readAllLines(Path.of(arguments[0]))) {
            if (line.startsWith("#")) continue;
            String[] fields = line.split(" \\| ");
            String outcome = "INVALID";
            try {
                KerberosShortNamer rules = KerberosShortNamer.fromUnparsedRules("HOME", List.of(fields[0].split(",")));
                outcome = "REFUSED";
                outcome = rules.shortName(KerberosName.parse(fields[1]));
            } catch (IllegalArgumentException | java.io.IOException refusal) {
                // The outcome names the step that failed.
            }
            if (!outcome.equals(fields[2])) {
                System.out.println(line + ", but Kafka gives " + outcome);
                wrong++;
            }
        }
        System.exit(wrong == 0 ? 0 : 1);
    }
}
