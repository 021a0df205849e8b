package io.farshore.hadoop;

import java.io.IOException;
import java.util.List;
import java.util.UUID;
import java.util.regex.Pattern;
import org.apache.hadoop.fs.RemoteIterator;

/**
 * Moves a job's output into place, and copies it where no rename can cross the border of a zone. Each file appears whole, but a directory
 * fills by and by. That is safe only for committers, whose files are closed and whose commit takes many steps anyway.
 */
final class JobOutput {
  /** The directories in which the committers of Hadoop, Spark and Hive collect output. */
  private static final Pattern STAGING = Pattern.compile("/(_temporary|\\.spark-staging[^/]*|\\.hive-staging[^/]*)/");
  private static final int MODE_BITS = 07777;
  private static final int PRIVATE = 0700;

  private final Volume volume;

  JobOutput(Volume volume) {
    this.volume = volume;
  }

  static boolean includes(Inode inode) {
    return STAGING.matcher(inode.path).find();
  }

  void move(Inode parent, Inode source, Inode newParent, String name, boolean replace) throws IOException {
    try {
      volume.rename(parent, source.name(), newParent, name, replace);
    } catch (Library.CrossesZonesException e) {
      if (!(source.isDirectory() || source.isFile()) || volume.onlyAppends()) {
        throw e;
      }
      if (source.isDirectory()) {
        moveEntries(source, newParent, name, replace);
      } else {
        copyFile(source, newParent, name, replace);
      }
      volume.remove(parent, source);
    }
  }

  private void moveEntries(Inode source, Inode newParent, String name, boolean replace) throws IOException {
    Inode replaced = replace ? volume.lookup(newParent, name, true) : null;
    if (replaced != null) {
      volume.remove(newParent, replaced);
    }
    Inode copy = volume.mkdir(newParent, name, PRIVATE, source.uid);
    copyAttributes(source, copy);
    RemoteIterator<Inode> entries = volume.list(source);
    while (entries.hasNext()) {
      Inode entry = entries.next();
      move(source, entry, copy, entry.name(), false);
    }
  }

  private void copyFile(Inode source, Inode newParent, String name, boolean replace) throws IOException {
    // Jobs skip names that begin with a dot.
    String draft = ".farshore-commit-" + UUID.randomUUID();
    Inode copy = null;
    try {
      try (OpenFile from = volume.open(source, OpenFile.Access.READ); OpenFile to = volume.create(newParent, draft, PRIVATE, source.uid)) {
        copy = volume.lookup(newParent, draft, true);
        if (copy == null) {
          throw new IOException("another client has removed " + to.path + ", the copy of " + source.path);
        }
        to.copy(from, 0);
        to.sync();
      }
      copyAttributes(source, copy);
      volume.rename(newParent, draft, newParent, name, replace);
    } catch (IOException e) {
      try {
        if (copy != null) {
          volume.remove(newParent, copy);
        }
      } catch (IOException second) {
        e.addSuppressed(second);
      }
      throw e;
    }
  }

  /** ACLs are extended attributes. As after a rename, the copy keeps none of those that it has inherited. */
  private void copyAttributes(Inode source, Inode copy) throws IOException {
    List<String> names = volume.listxattr(source);
    for (String inherited : volume.listxattr(copy)) {
      volume.removexattr(copy, inherited);
    }
    volume.chown(copy, Volume.KEEP, Integer.toUnsignedLong(source.gid));
    for (String name : names) {
      byte[] value = volume.getxattr(source, name);
      if (value != null) {
        volume.setxattr(copy, name, value, 0);
      }
    }
    volume.chmod(copy, source.mode & MODE_BITS);
    volume.setTimes(copy, source.atimeMs, source.mtimeMs);
  }
}
