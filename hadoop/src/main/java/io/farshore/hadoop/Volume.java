package io.farshore.hadoop;

import static java.nio.charset.StandardCharsets.UTF_8;

import com.sun.jna.Native;
import java.io.Closeable;
import java.io.IOException;
import java.util.ArrayDeque;
import java.util.ArrayList;
import java.util.Arrays;
import java.util.Collections;
import java.util.Deque;
import java.util.List;
import java.util.NoSuchElementException;
import java.util.Set;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.atomic.AtomicBoolean;
import org.apache.hadoop.fs.FsStatus;
import org.apache.hadoop.fs.RemoteIterator;

/** The operations on inodes, for one file system. They check no permissions. */
final class Volume implements Closeable {
  /** An argument of setattr that changes nothing. */
  static final long KEEP = -1;
  private static final long ROOT = 1;
  private static final int NAME_BYTES = 256;
  private static final int ENTRY_BYTES = Inode.BYTES + NAME_BYTES;
  private static final int PAGE_ENTRIES = 512;
  private static final int PATH_BYTES = 4096;
  /** Linux's limit for a value, and for the list of names. */
  private static final int XATTR_BYTES = 64 << 10;

  private final Connection connection;
  private final long client;
  /** What is closed with the file system. */
  private final Set<Closeable> open = ConcurrentHashMap.newKeySet();
  private final AtomicBoolean isClosed = new AtomicBoolean();

  Volume(Connection connection) throws IOException {
    this.connection = connection;
    client = connection.acquire();
  }

  /** An inode that is stale was removed after it was looked up. */
  private static long check(long result, String path) throws IOException {
    return Library.check(result == -Library.ESTALE ? -Library.ENOENT : result, path);
  }

  Inode root() throws IOException {
    if (isClosed.get()) {
      throw new IOException("Filesystem closed");
    }
    return getattr(ROOT, "/");
  }

  Inode getattr(long inode, String path) throws IOException {
    byte[] stat = new byte[Inode.BYTES];
    check(Library.farshore_getattr(client, inode, stat), path);
    return new Inode(path, stat, 0);
  }

  /** Returns null if there is no such name. */
  Inode lookup(Inode parent, String name, boolean isCurrent) throws IOException {
    byte[] stat = new byte[Inode.BYTES];
    long result = Library.farshore_lookup(client, parent.number, Library.string(name), isCurrent ? 1 : 0, stat);
    if (result == -Library.ENOENT || result == -Library.ESTALE) {
      return null;
    }
    check(result, parent.pathOf(name));
    return new Inode(parent.pathOf(name), stat, 0);
  }

  RemoteIterator<Inode> list(Inode directory) {
    return new Listing(directory);
  }

  String readlink(Inode link) throws IOException {
    byte[] target = new byte[PATH_BYTES];
    return new String(target, 0, (int) check(Library.farshore_readlink(client, link.number, target, target.length), link.path), UTF_8);
  }

  /** As in HDFS, a new directory gets the group of its parent. */
  Inode mkdir(Inode parent, String name, int mode, int uid) throws IOException {
    byte[] stat = new byte[Inode.BYTES];
    check(Library.farshore_mkdir(client, parent.number, Library.string(name), mode, uid, parent.gid, stat), parent.pathOf(name));
    return new Inode(parent.pathOf(name), stat, 0);
  }

  /** So does a new file. */
  OpenFile create(Inode parent, String name, int mode, int uid) throws IOException {
    String path = parent.pathOf(name);
    return new OpenFile(check(Library.farshore_create(client, parent.number, Library.string(name), mode, uid, parent.gid), path), path, 0);
  }

  OpenFile open(Inode file, OpenFile.Access access) throws IOException {
    byte[] stat = new byte[Inode.BYTES];
    long handle = check(Library.farshore_open(client, file.number, access.ordinal(), stat), file.path);
    return new OpenFile(handle, file.path, new Inode(file.path, stat, 0).size);
  }

  /** Removes a file, a symbolic link or an empty directory. */
  void remove(Inode parent, Inode entry) throws IOException {
    byte[] name = Library.string(entry.name());
    check(entry.isDirectory() ? Library.farshore_rmdir(client, parent.number, name) : Library.farshore_unlink(client, parent.number, name),
        entry.path);
  }

  void removeTree(Inode directory) throws IOException {
    check(Library.farshore_remove_tree(client, Library.string(directory.path)), directory.path);
  }

  void rename(Inode parent, String name, Inode newParent, String newName, boolean replace) throws IOException {
    check(Library.farshore_rename(client, parent.number, Library.string(name), newParent.number, Library.string(newName), replace ? 1 : 0),
        parent.pathOf(name) + " to " + newParent.pathOf(newName));
  }

  void chmod(Inode inode, int mode) throws IOException {
    check(Library.farshore_setattr(client, inode.number, mode, KEEP, KEEP, KEEP, KEEP, KEEP), inode.path);
  }

  void chown(Inode inode, long uid, long gid) throws IOException {
    check(Library.farshore_setattr(client, inode.number, KEEP, uid, gid, KEEP, KEEP, KEEP), inode.path);
  }

  void truncate(Inode inode, long size) throws IOException {
    check(Library.farshore_setattr(client, inode.number, KEEP, KEEP, KEEP, size, KEEP, KEEP), inode.path);
  }

  void setTimes(Inode inode, long atimeMs, long mtimeMs) throws IOException {
    check(Library.farshore_setattr(client, inode.number, KEEP, KEEP, KEEP, KEEP, atimeMs, mtimeMs), inode.path);
  }

  /** Returns null if there is no such attribute. */
  byte[] getxattr(Inode inode, String name) throws IOException {
    byte[] value = new byte[XATTR_BYTES];
    long length = Library.farshore_getxattr(client, inode.number, inode.version, Library.string(name), value, value.length);
    return length == -Library.ENODATA ? null : Arrays.copyOf(value, (int) check(length, inode.path));
  }

  List<String> listxattr(Inode inode) throws IOException {
    byte[] names = new byte[XATTR_BYTES];
    int length = (int) check(Library.farshore_listxattr(client, inode.number, inode.version, names, names.length), inode.path);
    return length == 0 ? Collections.emptyList() : Arrays.asList(new String(names, 0, length, UTF_8).split("\0"));
  }

  void setxattr(Inode inode, String name, byte[] value, int flags) throws IOException {
    // An empty array may reach C as NULL.
    byte[] bytes = value.length == 0 ? new byte[1] : value;
    check(Library.farshore_setxattr(client, inode.number, Library.string(name), bytes, value.length, flags), inode.path);
  }

  void removexattr(Inode inode, String name) throws IOException {
    check(Library.farshore_removexattr(client, inode.number, Library.string(name)), inode.path);
  }

  boolean onlyAppends() throws IOException {
    return check(Library.farshore_only_appends(client), "/") != 0;
  }

  FsStatus space() throws IOException {
    long[] usedAndFree = new long[2];
    check(Library.farshore_space(client, usedAndFree), "/");
    return new FsStatus(usedAndFree[0] + usedAndFree[1], usedAndFree[0], usedAndFree[1]);
  }

  void closeAtEnd(Closeable resource) {
    open.add(resource);
  }

  void forget(Closeable resource) {
    open.remove(resource);
  }

  /** Closes all streams, and throws the first error. */
  @Override
  public void close() throws IOException {
    if (isClosed.getAndSet(true)) {
      return;
    }
    List<Closeable> all = new ArrayList<>(open);
    all.add(connection::release);
    IOException first = null;
    for (Closeable resource : all) {
      try {
        resource.close();
      } catch (IOException e) {
        first = first == null ? e : first;
      }
    }
    if (first != null) {
      throw first;
    }
  }

  /** The entries of a directory, with one page in memory. */
  private final class Listing implements RemoteIterator<Inode> {
    private final Inode directory;
    private final Deque<Inode> page = new ArrayDeque<>();
    private final int[] hasMore = {1};
    /** The last name so far. It stays bytes, because a mount can make names that are not UTF-8. */
    private byte[] after = {0};

    Listing(Inode directory) {
      this.directory = directory;
    }

    @Override
    public boolean hasNext() throws IOException {
      if (page.isEmpty() && hasMore[0] != 0) {
        byte[] entries = new byte[PAGE_ENTRIES * ENTRY_BYTES];
        long count = check(Library.farshore_readdir(client, directory.number, after, entries, PAGE_ENTRIES, hasMore), directory.path);
        for (int at = 0; at < count * ENTRY_BYTES; at += ENTRY_BYTES) {
          after = Arrays.copyOfRange(entries, at + Inode.BYTES, at + ENTRY_BYTES);
          page.add(new Inode(directory.pathOf(Native.toString(after, UTF_8)), entries, at));
        }
      }
      return !page.isEmpty();
    }

    @Override
    public Inode next() throws IOException {
      if (!hasNext()) {
        throw new NoSuchElementException(directory.path);
      }
      return page.remove();
    }
  }
}
