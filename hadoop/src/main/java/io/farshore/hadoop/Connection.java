package io.farshore.hadoop;

import java.io.IOException;
import java.util.Arrays;
import java.util.List;
import java.util.Map;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.atomic.AtomicBoolean;
import org.apache.hadoop.fs.FileSystem;
import org.apache.hadoop.util.ShutdownHookManager;
import org.slf4j.Logger;
import org.slf4j.LoggerFactory;

/**
 * A client of the library, which all file systems with the same settings share. Hadoop makes a file system for each user, and each
 * client has a session, buffers and a cache in memory. The client ends with its last file system, or with the JVM.
 */
final class Connection {
  private static final Logger LOG = LoggerFactory.getLogger(Connection.class);
  private static final Map<List<String>, Connection> ALL = new ConcurrentHashMap<>();
  private static final AtomicBoolean HAS_HOOK = new AtomicBoolean();

  private final String url;
  private final String tokenFile;
  private final String options;
  private volatile long client;
  private int users;

  private Connection(String url, String tokenFile, String options) {
    this.url = url;
    this.tokenFile = tokenFile;
    this.options = options;
  }

  static Connection of(Settings settings) throws IOException {
    List<String> key = Arrays.asList(settings.url(), settings.tokenFile(), settings.clientOptions());
    return ALL.computeIfAbsent(key, absent -> new Connection(key.get(0), key.get(1), key.get(2)));
  }

  /** Returns the client's number. A call of release must follow. */
  synchronized long acquire() throws IOException {
    if (users == 0) {
      // The subject is not the URL, because the library refuses to repeat one with a secret in it.
      client = Library.check(Library.farshore_connect(Library.string(url), Library.string(tokenFile), Library.string(options)),
          "cannot connect to Farshore");
      // Nobody closes a FileContext. The hook runs after that of Hadoop's file systems, which still writes.
      if (!ShutdownHookManager.get().isShutdownInProgress() && !HAS_HOOK.getAndSet(true)) {
        ShutdownHookManager.get().addShutdownHook(Connection::endAll, FileSystem.SHUTDOWN_HOOK_PRIORITY - 1);
      }
    }
    users++;
    return client;
  }

  synchronized void release() throws IOException {
    if (--users == 0) {
      end();
    }
  }

  private synchronized void end() throws IOException {
    long ending = client;
    client = 0;
    if (ending != 0) {
      Library.check(Library.farshore_disconnect(ending), url);
    }
  }

  private static void endAll() {
    for (Connection connection : ALL.values()) {
      try {
        // One that is still connecting has nothing to commit, and must not hold up the JVM.
        if (connection.client != 0) {
          connection.end();
        }
      } catch (IOException e) {
        LOG.error("written data was not committed", e);
      }
    }
  }
}
