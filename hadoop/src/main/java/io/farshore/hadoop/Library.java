package io.farshore.hadoop;

import static java.nio.charset.StandardCharsets.UTF_8;

import com.sun.jna.Native;
import com.sun.jna.Pointer;
import java.io.FileNotFoundException;
import java.io.IOException;
import java.io.InputStream;
import java.nio.file.Files;
import org.apache.hadoop.HadoopIllegalArgumentException;
import org.apache.hadoop.fs.ClusterStorageCapacityExceededException;
import org.apache.hadoop.fs.FileAlreadyExistsException;
import org.apache.hadoop.fs.ParentNotDirectoryException;
import org.apache.hadoop.fs.PathIsNotEmptyDirectoryException;
import org.apache.hadoop.security.AccessControlException;

/** The functions of capi/include/farshore.h, which is their manual, and the exceptions for their errors. */
final class Library {
  static final int ENOENT = 2;
  static final int ENODATA = 61;
  static final int ESTALE = 116;
  private static final int EPERM = 1;
  private static final int EACCES = 13;
  private static final int EEXIST = 17;
  private static final int EXDEV = 18;
  private static final int ENOTDIR = 20;
  private static final int ENOSPC = 28;
  private static final int EROFS = 30;
  private static final int ENOTEMPTY = 39;
  private static final int EDQUOT = 122;

  private static boolean isLoaded;

  private Library() {
  }

  /** A rename was refused, and has changed nothing. */
  static final class CrossesZonesException extends IOException {
    private static final long serialVersionUID = 1;

    CrossesZonesException(String message) {
      super(message);
    }
  }

  /** Loads the library out of the jar, unless that has happened. */
  static synchronized void load() throws IOException {
    if (isLoaded) {
      return;
    }
    String processor = System.getProperty("os.arch");
    try (InputStream packed = Library.class.getResourceAsStream(processor + "/libfarshore_capi.so")) {
      if (packed == null) {
        throw new IOException("this jar has no library for the processor " + processor + "; build it on such a host");
      }
      java.nio.file.Path directory = Files.createTempDirectory("farshore");
      java.nio.file.Path file = directory.resolve("libfarshore_capi.so");
      try {
        Files.copy(packed, file);
        Native.register(Library.class, file.toAbsolutePath().toString());
      } catch (UnsatisfiedLinkError e) {
        throw new IOException("cannot load Farshore's library; it needs Linux, a glibc as new as that of the jar's build, and a "
            + "java.io.tmpdir that allows programs: " + e.getMessage(), e);
      } finally {
        Files.deleteIfExists(file);
        Files.delete(directory);
      }
    }
    isLoaded = true;
  }

  /** A string for C. */
  static byte[] string(String text) {
    if (text.indexOf('\0') >= 0) {
      throw new HadoopIllegalArgumentException("a name must not contain the character 0");
    }
    return (text + '\0').getBytes(UTF_8);
  }

  /** Returns the result of a call unless it is an error. The subject is the path or the volume that the call was about. */
  static long check(long result, String subject) throws IOException {
    if (result >= 0) {
      return result;
    }
    String message = subject + ": " + lastError();
    switch ((int) -result) {
      case ENOENT:
        throw new FileNotFoundException(message);
      case EEXIST:
        throw new FileAlreadyExistsException(message);
      case EXDEV:
        throw new CrossesZonesException(message);
      case ENOTDIR:
        throw new ParentNotDirectoryException(message);
      case ENOTEMPTY:
        throw new PathIsNotEmptyDirectoryException(subject);
      case EPERM:
      case EACCES:
      case EROFS:
        throw new AccessControlException(message);
      case ENOSPC:
      case EDQUOT:
        throw new ClusterStorageCapacityExceededException(message);
      default:
        throw new IOException(message);
    }
  }

  private static String lastError() {
    return farshore_last_error().getString(0, UTF_8.name());
  }

  static native Pointer farshore_last_error();

  static native long farshore_connect(byte[] url, byte[] tokenFile, byte[] options);

  static native long farshore_disconnect(long client);

  static native long farshore_only_appends(long client);

  static native long farshore_space(long client, long[] usedAndFree);

  static native long farshore_lookup(long client, long parent, byte[] name, int current, byte[] stat);

  static native long farshore_readdir(long client, long inode, byte[] after, byte[] entries, int count, int[] hasMore);

  static native long farshore_readlink(long client, long inode, byte[] buffer, int capacity);

  static native long farshore_mkdir(long client, long parent, byte[] name, int mode, int uid, int gid, byte[] stat);

  static native long farshore_unlink(long client, long parent, byte[] name);

  static native long farshore_rmdir(long client, long parent, byte[] name);

  static native long farshore_remove_tree(long client, byte[] path);

  static native long farshore_rename(long client, long parent, byte[] name, long newParent, byte[] newName, int replace);

  static native long farshore_getattr(long client, long inode, byte[] stat);

  static native long farshore_setattr(long client, long inode, long mode, long uid, long gid, long size, long atimeMs, long mtimeMs);

  static native long farshore_getxattr(long client, long inode, long version, byte[] name, byte[] buffer, int capacity);

  static native long farshore_listxattr(long client, long inode, long version, byte[] buffer, int capacity);

  static native long farshore_setxattr(long client, long inode, byte[] name, byte[] value, int length, int flags);

  static native long farshore_removexattr(long client, long inode, byte[] name);

  static native long farshore_create(long client, long parent, byte[] name, int mode, int uid, int gid);

  static native long farshore_open(long client, long inode, int access, byte[] stat);

  static native long farshore_read(long file, long offset, Pointer buffer, int length);

  static native long farshore_write(long file, long offset, Pointer data, int length);

  static native long farshore_copy(long source, long length, long target, long offset);

  static native long farshore_fsync(long file);

  static native long farshore_close(long file);

  static native long farshore_account_id(int isGroup, byte[] name);

  static native long farshore_account_name(int isGroup, int id, byte[] buffer, int capacity);
}
