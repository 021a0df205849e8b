package io.farshore.hadoop;

import java.io.FileNotFoundException;
import java.io.IOException;
import java.util.ArrayDeque;
import java.util.ArrayList;
import java.util.Deque;
import java.util.List;
import org.apache.hadoop.fs.ParentNotDirectoryException;

/**
 * What a path leads to. Permissions are checked on these inodes, and operations then name them by number, so both see the same files.
 * Symbolic links are followed, and neither they nor ".." lead out of the root.
 */
final class ResolvedPath {
  /** As in Linux. */
  private static final int LINKS_MAX = 40;
  /** As in HDFS. */
  private static final int LENGTH_MAX = 8000;
  private static final int DEPTH_MAX = 1000;

  /** The path as it was given. */
  final String text;
  /** All directories in which a name was looked up. */
  final List<Inode> searched = new ArrayList<>();
  /** The names at the end that do not exist. */
  final Deque<String> missing = new ArrayDeque<>();
  /** The root, and the inodes from there on that exist. */
  private final List<Inode> chain = new ArrayList<>();

  ResolvedPath(Volume volume, String text, boolean followsLast) throws IOException {
    this.text = text;
    prepend(text);
    if (text.length() > LENGTH_MAX || missing.size() > DEPTH_MAX) {
      throw new IOException("a path has at most " + LENGTH_MAX + " characters and " + DEPTH_MAX + " levels");
    }
    chain.add(volume.root());
    int links = 0;
    while (!missing.isEmpty() && last().isDirectory()) {
      searched.add(last());
      if (missing.peek().equals("..")) {
        missing.remove();
        chain.subList(Math.max(chain.size() - 1, 1), chain.size()).clear();
        continue;
      }
      // HDFS shows each change at once. That costs more in a mirror's region, so a directory on the way may be a moment old.
      boolean isLast = missing.size() == 1;
      Inode found = volume.lookup(last(), missing.peek(), isLast);
      if (found == null && !isLast) {
        found = volume.lookup(last(), missing.peek(), true);
      }
      if (found == null) {
        break;
      }
      missing.remove();
      if (!found.isSymlink() || isLast && !followsLast) {
        chain.add(found);
      } else if (++links > LINKS_MAX) {
        throw new FileNotFoundException(text + ": more than " + LINKS_MAX + " symbolic links on the way");
      } else {
        follow(volume.readlink(found));
      }
    }
  }

  private void follow(String target) {
    if (target.startsWith("/")) {
      chain.subList(1, chain.size()).clear();
    }
    prepend(target);
  }

  private void prepend(String path) {
    String[] names = path.split("/");
    for (int at = names.length - 1; at >= 0; at--) {
      if (!names[at].isEmpty() && !names[at].equals(".")) {
        missing.push(names[at]);
      }
    }
  }

  boolean exists() {
    return missing.isEmpty();
  }

  boolean isRoot() {
    return exists() && chain.size() == 1;
  }

  boolean isDirectory() {
    return exists() && last().isDirectory();
  }

  /** The last inode on the way that exists. */
  Inode last() {
    return chain.get(chain.size() - 1);
  }

  /** The last directory on the way that exists. */
  Inode lastDirectory() {
    return last().isDirectory() ? last() : chain.get(chain.size() - 2);
  }

  Inode inode() throws FileNotFoundException {
    if (!exists()) {
      throw new FileNotFoundException("File does not exist: " + text);
    }
    return last();
  }

  Inode file() throws FileNotFoundException {
    if (inode().isDirectory()) {
      throw new FileNotFoundException("Path is not a file: " + text);
    }
    return last();
  }

  /** The last directory above the path that exists. The path is not the root. */
  Inode ancestor() throws ParentNotDirectoryException {
    if (!exists() && !last().isDirectory()) {
      throw new ParentNotDirectoryException(last().path + " is not a directory");
    }
    return exists() ? chain.get(chain.size() - 2) : last();
  }

  Inode parent() throws IOException {
    Inode ancestor = ancestor();
    if (missing.size() > 1) {
      throw new FileNotFoundException("Parent directory does not exist: " + text);
    }
    return ancestor;
  }

  /** The last name. */
  String name() {
    return exists() ? last().name() : missing.getLast();
  }

  boolean passesThrough(Inode directory) {
    return chain.stream().anyMatch(inode -> inode.number == directory.number);
  }
}
