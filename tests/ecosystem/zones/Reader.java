// Increments a counter and reads it back with the client of an example, and goes on after errors.

import java.util.function.Function;

class Reader {
    static final int ROUNDS_MAX = 10_000;
    static final int INTERVAL_MS = 40;

    record Counter(Function<String, Object> increment, Function<String, Object> read) {}

    public static void main(String[] words) throws Exception {
        String key = System.getenv("KEY");
        Counter counter = Example.connect();
        for (int round = 0; round < ROUNDS_MAX; round++) {
            try {
                Object written = counter.increment().apply(key);
                System.out.println("wrote " + written + " read " + counter.read().apply(key));
            } catch (RuntimeException error) {
                System.err.println(error);
            }
            Thread.sleep(INTERVAL_MS);
        }
        System.exit(0);
    }
}
