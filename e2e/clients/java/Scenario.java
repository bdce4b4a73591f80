import static java.nio.charset.StandardCharsets.UTF_8;

import io.etcd.jetcd.ByteSequence;
import io.etcd.jetcd.Client;
import io.etcd.jetcd.kv.TxnResponse;
import io.etcd.jetcd.op.Cmp;
import io.etcd.jetcd.op.CmpTarget;
import io.etcd.jetcd.op.Op;
import io.etcd.jetcd.options.DeleteOption;
import io.etcd.jetcd.options.GetOption;
import io.etcd.jetcd.options.LeaseOption;
import io.etcd.jetcd.options.PutOption;
import io.etcd.jetcd.options.WatchOption;
import io.etcd.jetcd.support.Observers;
import java.util.ArrayList;
import java.util.List;
import java.util.concurrent.BlockingQueue;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.LinkedBlockingQueue;
import java.util.concurrent.TimeUnit;
import java.util.stream.Stream;

/**
 * Uses jetcd, the client for Java, against running members.
 *
 * <p>Usage: Scenario.java HOST:PORT[,HOST:PORT...]. Prints one line per step that held, exits 1 at the first that does not. When it
 * prints "lose the first member", that one is to be killed, and a line on standard input says so.
 */
final class Scenario {
  private static final long WAIT_SECONDS = 20;

  private static void check(String step, boolean holds, Object seen) {
    if (!holds) {
      throw new IllegalStateException(step + ": " + seen);
    }
    System.out.println("ok " + step);
  }

  private static ByteSequence bytes(String text) {
    return ByteSequence.from(text, UTF_8);
  }

  private static <T> T done(CompletableFuture<T> future) throws Exception {
    return future.get(WAIT_SECONDS, TimeUnit.SECONDS);
  }

  private static String get(Client client, String key) throws Exception {
    var rows = done(client.getKVClient().get(bytes(key))).getKvs();
    return rows.isEmpty() ? null : rows.get(0).getValue().toString();
  }

  /** The changes below a prefix from a revision on, as they come. */
  private static BlockingQueue<String> changes(Client client, String prefix, long revision) {
    var seen = new LinkedBlockingQueue<String>(1_000);
    var option = WatchOption.builder().isPrefix(true).withRevision(revision).build();
    client.getWatchClient().watch(bytes(prefix), option, response -> {
      for (var event : response.getEvents()) {
        seen.add(event.getEventType() + " " + event.getKeyValue().getKey() + "=" + event.getKeyValue().getValue());
      }
    });
    return seen;
  }

  private static List<String> take(BlockingQueue<String> changes, int count) throws Exception {
    var taken = new ArrayList<String>();
    while (taken.size() < count) {
      taken.add(changes.poll(WAIT_SECONDS, TimeUnit.SECONDS));
    }
    return taken;
  }

  private static void keys(Client writer, Client reader) throws Exception {
    var kv = writer.getKVClient();
    long revision = done(kv.put(bytes("/java/a"), bytes("1"))).getHeader().getRevision();
    check("put through one member, get through another", "1".equals(get(reader, "/java/a")), null);
    TxnResponse swapped = done(kv.txn()
        .If(new Cmp(bytes("/java/a"), Cmp.Op.EQUAL, CmpTarget.value(bytes("1"))))
        .Then(Op.put(bytes("/java/a"), bytes("2"), PutOption.DEFAULT), Op.put(bytes("/java/b"), bytes("3"), PutOption.DEFAULT))
        .Else(Op.get(bytes("/java/a"), GetOption.DEFAULT)).commit());
    check("a transaction whose comparison holds", swapped.isSucceeded(), swapped);
    var listed = done(reader.getKVClient().get(bytes("/java/"), GetOption.builder().isPrefix(true).build()));
    check("a prefix is listed", listed.getCount() == 2, listed);
    done(kv.delete(bytes("/java/"), DeleteOption.builder().isPrefix(true).build()));
    var seen = take(changes(reader, "/java/", revision), 5);
    var wanted = List.of("PUT /java/a=1", "PUT /java/a=2", "PUT /java/b=3", "DELETE /java/a=", "DELETE /java/b=");
    check("a watch from the past sees all in order", seen.equals(wanted), seen);
  }

  private static void leases(Client writer, Client reader) throws Exception {
    long lease = done(writer.getLeaseClient().grant(60)).getID();
    done(writer.getKVClient().put(bytes("/java/leased"), bytes("x"), PutOption.builder().withLeaseId(lease).build()));
    check("a lease is renewed", done(reader.getLeaseClient().keepAliveOnce(lease)).getTTL() == 60, lease);
    var lives = done(reader.getLeaseClient().timeToLive(lease, LeaseOption.builder().withAttachedKeys().build()));
    check("it lists its keys", lives.getKeys().equals(List.of(bytes("/java/leased"))), lives);
    done(writer.getLeaseClient().revoke(lease));
    check("a revoked lease takes its key along", get(reader, "/java/leased") == null, null);
  }

  private static void together(Client writer, Client reader) throws Exception {
    long here = done(writer.getLeaseClient().grant(60)).getID();
    long there = done(reader.getLeaseClient().grant(60)).getID();
    var held = done(writer.getLockClient().lock(bytes("/java/lock"), here)).getKey();
    var waiting = reader.getLockClient().lock(bytes("/java/lock"), there);
    check("a lock is held", !waiting.isDone() && get(reader, held.toString()) != null, held);
    done(writer.getLockClient().unlock(held));
    check("the next one has it", done(waiting).getKey() != null, null);
    var leader = done(writer.getElectionClient().campaign(bytes("/java/election"), here, bytes("here"))).getLeader();
    var seen = done(reader.getElectionClient().leader(bytes("/java/election"))).getKv().getValue().toString();
    check("a leader is elected and seen", seen.equals("here"), seen);
    done(writer.getElectionClient().resign(leader));
  }

  private static void loss(Client all) throws Exception {
    long lease = done(all.getLeaseClient().grant(15)).getID();
    var lasting = done(all.getKVClient().put(bytes("/lasting/lease"), bytes("x"), PutOption.builder().withLeaseId(lease).build()));
    var kept = all.getLeaseClient().keepAlive(lease, Observers.observer(response -> {}));
    var changes = changes(all, "/lasting/", lasting.getHeader().getRevision() + 1);

    System.out.println("lose the first member");
    check("a member is lost", System.in.read() > 0, null);
    boolean written = false;
    for (long end = System.nanoTime() + TimeUnit.SECONDS.toNanos(WAIT_SECONDS); !written && System.nanoTime() < end; ) {
      try {
        done(all.getKVClient().put(bytes("/lasting/after"), bytes("x")));
        written = true;
      } catch (ExecutionException error) { // One that was under way when the leader went may fail.
        System.out.println("not yet: " + error.getMessage());
      }
    }
    check("writes continue", written, null);
    var seen = take(changes, 1);
    check("a watch continues", seen.equals(List.of("PUT /lasting/after=x")), seen);
    TimeUnit.SECONDS.sleep(18);
    check("a lease is kept for longer than its time", "x".equals(get(all, "/lasting/lease")), null);
    kept.close();
  }

  public static void main(String[] arguments) throws Exception {
    String[] endpoints = Stream.of(arguments[0].split(",")).map(endpoint -> "http://" + endpoint).toArray(String[]::new);
    try (var writer = Client.builder().endpoints(endpoints[0]).build();
        var reader = Client.builder().endpoints(endpoints[endpoints.length - 1]).build();
        var all = Client.builder().endpoints(endpoints).build()) {
      keys(writer, reader);
      leases(writer, reader);
      together(writer, reader);
      loss(all);
    } catch (Exception error) {
      error.printStackTrace();
      System.exit(1);
    }
    System.exit(0);
  }
}
