package io.farshore.hadoop;

import java.nio.ByteBuffer;
import java.nio.ByteOrder;
import org.apache.hadoop.fs.permission.FsPermission;

/** The attributes of an inode at one moment (farshore_stat), and the path without symbolic links at which it was found. */
final class Inode {
  static final int BYTES = 56;
  private static final int KIND_BITS = 0170000;
  private static final int DIRECTORY = 0040000;
  private static final int FILE = 0100000;
  private static final int SYMLINK = 0120000;
  private static final int PERMISSION_BITS = 01777;
  private static final int ACCESS_ACL = 8;
  private static final int DEFAULT_ACL = 16;

  final String path;
  final long number;
  final long version;
  final long size;
  final long atimeMs;
  final long mtimeMs;
  final int mode;
  final int uid;
  final int gid;
  private final int flags;

  Inode(String path, byte[] bytes, int offset) {
    ByteBuffer stat = ByteBuffer.wrap(bytes, offset, BYTES).order(ByteOrder.nativeOrder());
    this.path = path;
    number = stat.getLong();
    version = stat.getLong();
    size = stat.getLong();
    atimeMs = stat.getLong();
    mtimeMs = stat.getLong();
    mode = stat.getInt();
    uid = stat.getInt();
    gid = stat.getInt();
    flags = stat.getInt();
  }

  String name() {
    return path.substring(path.lastIndexOf('/') + 1);
  }

  String pathOf(String child) {
    return path.endsWith("/") ? path + child : path + '/' + child;
  }

  boolean isDirectory() {
    return (mode & KIND_BITS) == DIRECTORY;
  }

  boolean isFile() {
    return (mode & KIND_BITS) == FILE;
  }

  boolean isSymlink() {
    return (mode & KIND_BITS) == SYMLINK;
  }

  boolean hasAccessAcl() {
    return (flags & ACCESS_ACL) != 0;
  }

  boolean hasDefaultAcl() {
    return (flags & DEFAULT_ACL) != 0;
  }

  /** The mode without the set-id bits, which Hadoop lacks. */
  FsPermission permission() {
    return new FsPermission((short) (mode & PERMISSION_BITS));
  }
}
