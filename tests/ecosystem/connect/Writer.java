// Appends numbers to a list, or to LISTS of them in turn, with the client of an example, and goes on after errors.

import java.util.function.BiConsumer;

class Writer {
    static final int NUMBERS_MAX = 10_000;
    static final int INTERVAL_MS = 40;

    public static void main(String[] words) throws Exception {
        String key = System.getenv("KEY");
        int lists = Integer.parseInt(System.getenv().getOrDefault("LISTS", "0"));
        BiConsumer<String, String> append = Example.connect();
        for (int number = 0; number < NUMBERS_MAX; number++) {
            try {
                append.accept(lists > 0 ? key + ":" + number % lists : key, String.valueOf(number));
                System.out.println("acknowledged " + number);
            } catch (RuntimeException error) {
                System.err.println(error);
            }
            Thread.sleep(INTERVAL_MS);
        }
        System.exit(0);
    }
}
