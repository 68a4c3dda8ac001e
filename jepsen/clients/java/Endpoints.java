import io.etcd.jetcd.ByteSequence;
import io.etcd.jetcd.Client;
import io.etcd.jetcd.KV;
import java.io.IOException;
import java.io.InputStream;
import java.util.ArrayList;
import java.util.List;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.TimeUnit;

/** A stock client with all endpoints, for one episode of the fault test (jepsen/src/faults/stock_clients.rs). */
public final class Endpoints {
  private static final ByteSequence KEY = ByteSequence.from("java-client".getBytes());

  public static void main(String[] urls) throws Exception {
    KV kv = Client.builder().endpoints(urls).build().getKVClient();
    kv.put(KEY, KEY).get(20, TimeUnit.SECONDS);
    System.out.println("ready");
    Thread input = new Thread(() -> readToEnd(System.in));
    input.start();
    List<CompletableFuture<Boolean>> calls = new ArrayList<>();
    for (; input.isAlive(); Thread.sleep(50)) {
      calls.add(kv.put(KEY, KEY).orTimeout(2, TimeUnit.SECONDS).handle((put, error) -> error != null));
    }
    System.out.println(calls.size() + " " + calls.stream().filter(CompletableFuture::join).count());
    System.exit(0);
  }

  private static void readToEnd(InputStream input) {
    try {
      input.readAllBytes();
    } catch (IOException error) {
      error.printStackTrace();
    }
  }
}
