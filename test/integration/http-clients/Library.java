import java.io.IOException;
import java.io.UncheckedIOException;
import java.net.URI;
import java.net.http.HttpClient;
import java.net.http.HttpRequest;
import java.net.http.HttpRequest.BodyPublishers;
import java.net.http.HttpResponse.BodyHandlers;
import java.nio.file.Files;
import java.nio.file.Path;
import java.nio.file.StandardOpenOption;
import java.time.Duration;
import java.util.HashMap;
import java.util.List;
import java.util.UUID;
import java.util.concurrent.Callable;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.ExecutorService;
import java.util.concurrent.Executors;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.TimeoutException;
import java.util.concurrent.atomic.AtomicInteger;
import java.util.regex.Pattern;

/**
 * The jobs of http-clients.process.test.ts with java.net.http. With its default settings, the
 * client asks for an upgrade to HTTP/2.
 */
public class Library {
  static final String[] NODES = System.getenv("KVORUM_ENDPOINTS").split(",");
  static final HttpClient CLIENT = HttpClient.newHttpClient();
  static final ExecutorService THREADS = Executors.newCachedThreadPool();
  static final AtomicInteger CURRENT = new AtomicInteger();
  static String name;

  static void record(String file, Object line) throws IOException {
    Files.writeString(Path.of(file), line + "\n", StandardOpenOption.CREATE, StandardOpenOption.APPEND);
  }

  /** Java has no JSON parser. */
  static long number(String field, String json) {
    var match = Pattern.compile("\"" + field + "\":(\\d+)").matcher(json);
    if (!match.find()) throw new IllegalStateException("no " + field + " in " + json);
    return Long.parseLong(match.group(1));
  }

  static void moveOn(int failed, Object reason) throws InterruptedException {
    System.err.println(NODES[failed] + " " + reason);
    CURRENT.compareAndSet(failed, (failed + 1) % NODES.length);
    Thread.sleep(100);
  }

  /** Sends a GET if the body is null. */
  static String call(String path, String body) throws InterruptedException {
    var request = HttpRequest.newBuilder().timeout(Duration.ofSeconds(4));
    if (body != null) {
      request.POST(BodyPublishers.ofString(body)).header("Content-Type", "application/json");
      request.header("Idempotency-Key", UUID.randomUUID().toString());
    }
    while (true) {
      int node = CURRENT.get();
      try {
        var response = CLIENT.send(request.uri(URI.create(NODES[node] + path)).build(), BodyHandlers.ofString());
        if (response.statusCode() < 500) return response.body().strip();
        moveOn(node, response.body());
      } catch (IOException error) {
        moveOn(node, error);
      }
    }
  }

  static Void stream(String path, String file) throws InterruptedException {
    var request = HttpRequest.newBuilder().timeout(Duration.ofSeconds(15));
    while (true) {
      int node = CURRENT.get();
      try (var body = CLIENT.send(request.uri(URI.create(NODES[node] + path)).build(), BodyHandlers.ofLines()).body()) {
        var lines = body.iterator();
        var event = new HashMap<String, String>();
        // The timeout of a request ends with the headers, so the idle limit needs a thread.
        while (THREADS.submit(lines::hasNext).get(15, TimeUnit.SECONDS)) {
          var line = lines.next().split(": ", 2);
          if (line.length == 2) {
            event.put(line[0], line[1]);
            continue;
          }
          if (event.containsKey("id")) request.setHeader("Last-Event-ID", event.get("id"));
          if (event.containsKey("data") && !event.containsKey("event")) record(file, event.get("data"));
          event.clear();
        }
        moveOn(node, "the stream has ended");
      } catch (IOException | UncheckedIOException | ExecutionException | TimeoutException error) {
        moveOn(node, error);
      }
    }
  }

  static long acquire(String path, String fields) throws InterruptedException {
    while (true) {
      var grant = call(path, "{\"ttl\":\"15s\",\"wait\":\"2s\"" + fields + "}");
      if (!grant.contains("ERR_LOCK_HELD") && !grant.contains("ERR_LEASE_NOT_FOUND")) return number("token", grant);
    }
  }

  static void renew(String lock, long token) throws InterruptedException {
    number("ttlMs", call("/v1/locks/" + lock + "/renew", "{\"token\":" + token + "}"));
  }

  static void write() throws Exception {
    record(name + ".counts", number("value", call("/v1/counters/" + name + "/add", "{\"delta\":1}")));
  }

  static Void lock() throws Exception {
    while (true) {
      long token = acquire("/v1/locks/shared/acquire", "");
      renew("shared", token);
      record("holders", "enter " + name + " " + token);
      Thread.sleep(50);
      record("holders", "leave " + name + " " + token);
      call("/v1/locks/shared/release", "{\"token\":" + token + "}");
    }
  }

  static Void lead(String role) throws Exception {
    long token = acquire("/v1/elections/" + name + "." + role + "/campaign", ",\"value\":\"" + name + "\"");
    record(name + "." + role, token);
    while (true) {
      renew(name + "." + role, token);
      Thread.sleep(2000);
    }
  }

  static Void observe() throws Exception {
    return stream("/v1/elections/" + name + ".standby/observe", name + ".leaders");
  }

  static Void follow() throws Exception {
    var page = call("/v1/kv?prefix=settings/&limit=1000", null);
    record(name + ".changes", page);
    return stream("/v1/watch?prefix=settings/&from=" + (number("revision", page) + 1), name + ".changes");
  }

  static void runOrExit(Callable<Void> job) {
    try {
      job.call();
    } catch (Exception error) {
      error.printStackTrace();
      System.exit(1);
    }
  }

  static Void keepWriting() throws Exception {
    while (true) {
      Thread.sleep(300);
      write();
    }
  }

  public static void main(String[] args) throws Exception {
    name = args[0];
    write();
    List<Callable<Void>> jobs =
        List.of(Library::lock, () -> lead("incumbent"), () -> lead("standby"), Library::observe, Library::follow, Library::keepWriting);
    for (var job : jobs) THREADS.execute(() -> runOrExit(job));
  }
}
