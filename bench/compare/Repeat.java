import java.util.Scanner;

import org.apache.kafka.tools.ProducerPerformance;

/** Runs kafka-producer-perf-test with each input line as its arguments. See perftest.go. */
public class Repeat {
    public static void main(String[] args) throws Exception {
        String endOfRun = args[0];
        Scanner input = new Scanner(System.in);
        while (input.hasNextLine()) {
            ProducerPerformance.main(input.nextLine().split(" "));
            System.out.println(endOfRun);
        }
    }
}
