package io.farshore.hadoop;

import java.io.FileNotFoundException;
import java.io.IOException;
import java.net.URI;
import java.util.ArrayList;
import java.util.Arrays;
import java.util.Collections;
import java.util.EnumSet;
import java.util.List;
import java.util.Locale;
import java.util.Map;
import java.util.NoSuchElementException;
import java.util.stream.Collectors;
import org.apache.hadoop.conf.Configuration;
import org.apache.hadoop.fs.CommonPathCapabilities;
import org.apache.hadoop.fs.CreateFlag;
import org.apache.hadoop.fs.FSDataInputStream;
import org.apache.hadoop.fs.FSDataOutputStream;
import org.apache.hadoop.fs.FileStatus;
import org.apache.hadoop.fs.FileSystem;
import org.apache.hadoop.fs.FsStatus;
import org.apache.hadoop.fs.Options;
import org.apache.hadoop.fs.Path;
import org.apache.hadoop.fs.RemoteIterator;
import org.apache.hadoop.fs.XAttrSetFlag;
import org.apache.hadoop.fs.permission.AclEntry;
import org.apache.hadoop.fs.permission.AclStatus;
import org.apache.hadoop.fs.permission.FsAction;
import org.apache.hadoop.fs.permission.FsCreateModes;
import org.apache.hadoop.fs.permission.FsPermission;
import org.apache.hadoop.security.AccessControlException;
import org.apache.hadoop.util.Progressable;

/**
 * A Farshore volume as a Hadoop file system, with paths of the form farshore://VOLUME/PATH. It behaves as HDFS does, for the user that
 * was current when it was made. docs/access/HADOOP.md has its settings and the differences.
 */
public class FarshoreFileSystem extends FileSystem {
  static final String SCHEME = "farshore";
  private static final List<String> CAPABILITIES = Arrays.asList(CommonPathCapabilities.FS_ACLS, CommonPathCapabilities.FS_APPEND,
      CommonPathCapabilities.FS_CONCAT, CommonPathCapabilities.FS_PERMISSIONS, CommonPathCapabilities.FS_TRUNCATE,
      CommonPathCapabilities.FS_XATTRS);

  private URI uri;
  private long blockSize;
  private Login login;
  private Volume volume;
  private Permissions permissions;
  private Namespace namespace;
  private Attributes attributes;
  private volatile Path workingDirectory;

  @Override
  public String getScheme() {
    return SCHEME;
  }

  @Override
  public void initialize(URI name, Configuration conf) throws IOException {
    String authority = name.getAuthority();
    if (authority == null || !authority.matches("[^:@,]+")) {
      throw new IOException("a path must have the form farshore://VOLUME/PATH; addresses of nodes go into fs.farshore.nodes");
    }
    super.initialize(name, conf);
    setConf(conf);
    uri = URI.create(SCHEME + "://" + name.getRawAuthority());
    Settings settings = new Settings(conf, authority);
    blockSize = settings.blockSize();
    Connection connection = Connection.of(settings);
    Library.load();
    login = new Login(settings);
    Policies policies = policies(settings, conf);
    volume = new Volume(connection);
    permissions = new Permissions(volume, login, policies);
    namespace = new Namespace(volume, login, permissions);
    attributes = new Attributes(volume, login, permissions);
    workingDirectory = getHomeDirectory();
  }

  private static Policies policies(Settings settings, Configuration conf) throws IOException {
    String service = settings.get("ranger-service", null);
    try {
      return service == null ? null : new RangerPolicies(service, conf);
    } catch (NoClassDefFoundError e) {
      throw new IOException(settings.key("ranger-service") + " needs Ranger's jars on the class path, which lacks " + e.getMessage(), e);
    }
  }

  @Override
  public URI getUri() {
    return uri;
  }

  /** There are no delegation tokens. */
  @Override
  public String getCanonicalServiceName() {
    return null;
  }

  @Override
  public Path getHomeDirectory() {
    return new Path(uri.getScheme(), uri.getAuthority(), USER_HOME_PREFIX + '/' + login.name);
  }

  @Override
  public Path getWorkingDirectory() {
    return workingDirectory;
  }

  @Override
  public void setWorkingDirectory(Path directory) {
    workingDirectory = makeQualified(directory);
  }

  @Override
  public long getDefaultBlockSize(Path path) {
    return blockSize;
  }

  @Override
  @Deprecated
  public long getDefaultBlockSize() {
    return blockSize;
  }

  @Override
  public FsStatus getStatus(Path path) throws IOException {
    return volume.space();
  }

  @Override
  public boolean hasPathCapability(Path path, String capability) throws IOException {
    return super.hasPathCapability(path, capability) || CAPABILITIES.contains(capability.toLowerCase(Locale.ROOT));
  }

  /** The absolute path of an operation that reads, which is counted. */
  private String reading(Path path) {
    statistics.incrementReadOps(1);
    return absolute(path);
  }

  private String writing(Path path) {
    statistics.incrementWriteOps(1);
    return absolute(path);
  }

  private String absolute(Path path) {
    return makeQualified(path).toUri().getPath();
  }

  /** A permission that FileContext has masked stays as it is. */
  private FsPermission masked(FsPermission permission, FsPermission fallback) {
    return FsCreateModes.applyUMask(permission == null ? fallback : permission, FsPermission.getUMask(getConf()));
  }

  private FsPermission parentPermission() {
    return masked(null, FsPermission.getDirDefault());
  }

  @Override
  public FSDataInputStream open(Path path, int bufferSize) throws IOException {
    return new FSDataInputStream(new FarshoreInputStream(volume, namespace.file(reading(path), FsAction.READ), statistics));
  }

  @Override
  public FSDataOutputStream create(Path path, FsPermission permission, boolean overwrite, int bufferSize, short replication,
      long ignoredBlockSize, Progressable progress) throws IOException {
    return create(path, permission, overwrite ? EnumSet.of(CreateFlag.CREATE, CreateFlag.OVERWRITE) : EnumSet.of(CreateFlag.CREATE), true);
  }

  @Override
  public FSDataOutputStream create(Path path, FsPermission permission, EnumSet<CreateFlag> flags, int bufferSize, short replication,
      long ignoredBlockSize, Progressable progress, Options.ChecksumOpt checksum) throws IOException {
    return create(path, permission, flags, true);
  }

  @Override
  public FSDataOutputStream createNonRecursive(Path path, FsPermission permission, EnumSet<CreateFlag> flags, int bufferSize,
      short replication, long ignoredBlockSize, Progressable progress) throws IOException {
    return create(path, permission, flags, false);
  }

  FSDataOutputStream create(Path path, FsPermission permission, EnumSet<CreateFlag> flags, boolean makesParents) throws IOException {
    CreateFlag.validate(flags);
    if (flags.contains(CreateFlag.APPEND) && (!flags.contains(CreateFlag.CREATE) || exists(path))) {
      return append(path);
    }
    return stream(namespace.create(writing(path), masked(permission, FsPermission.getFileDefault()),
        makesParents ? parentPermission() : null, flags.contains(CreateFlag.OVERWRITE)));
  }

  @Override
  public FSDataOutputStream append(Path path, int bufferSize, Progressable progress) throws IOException {
    return stream(volume.open(namespace.file(writing(path), FsAction.WRITE), OpenFile.Access.APPEND));
  }

  private FSDataOutputStream stream(OpenFile file) throws IOException {
    return new FSDataOutputStream(new FarshoreOutputStream(volume, file), statistics, file.sizeAtOpen);
  }

  @Override
  public boolean truncate(Path path, long length) throws IOException {
    namespace.truncate(writing(path), length);
    return true;
  }

  @Override
  public void concat(Path target, Path[] sources) throws IOException {
    namespace.concat(writing(target), Arrays.stream(sources).map(this::absolute).collect(Collectors.toList()));
  }

  @Override
  public boolean mkdirs(Path path, FsPermission permission) throws IOException {
    namespace.mkdirs(writing(path), masked(permission, FsPermission.getDirDefault()));
    return true;
  }

  @Override
  public boolean rename(Path source, Path target) throws IOException {
    return namespace.renameOrMoveInto(writing(source), absolute(target));
  }

  @Override
  @Deprecated
  protected void rename(Path source, Path target, Options.Rename... options) throws IOException {
    rename(source, target, options != null && Arrays.asList(options).contains(Options.Rename.OVERWRITE));
  }

  void rename(Path source, Path target, boolean overwrite) throws IOException {
    namespace.rename(writing(source), absolute(target), overwrite);
  }

  @Override
  public boolean delete(Path path, boolean recursive) throws IOException {
    return namespace.delete(writing(path), recursive);
  }

  @Override
  public FileStatus getFileStatus(Path path) throws IOException {
    return status(makeQualified(path), permissions.resolve(reading(path), true).inode());
  }

  private FileStatus status(Path path, Inode inode) throws IOException {
    boolean isFile = !inode.isDirectory();
    return new FileStatus(isFile ? inode.size : 0, !isFile, isFile ? 1 : 0, isFile ? blockSize : 0, inode.mtimeMs, inode.atimeMs,
        inode.permission(), login.users.nameOf(inode.uid), login.groups.nameOf(inode.gid), null, path,
        inode.hasAccessAcl() || inode.hasDefaultAcl(), false, false);
  }

  @Override
  public FileStatus[] listStatus(Path path) throws IOException {
    List<FileStatus> all = new ArrayList<>();
    for (RemoteIterator<FileStatus> entries = listStatusIterator(path); entries.hasNext();) {
      all.add(entries.next());
    }
    return all.toArray(new FileStatus[0]);
  }

  @Override
  public RemoteIterator<FileStatus> listStatusIterator(Path path) throws IOException {
    ResolvedPath resolved = permissions.resolve(reading(path), true);
    if (!resolved.inode().isDirectory()) {
      return new Statuses(null, null, status(makeQualified(path), resolved.inode()));
    }
    permissions.check(resolved, resolved.inode(), FsAction.READ_EXECUTE);
    return new Statuses(makeQualified(path), volume.list(resolved.inode()), null);
  }

  @Override
  public void access(Path path, FsAction action) throws IOException {
    attributes.accessible(reading(path), action);
  }

  @Override
  public void setPermission(Path path, FsPermission permission) throws IOException {
    attributes.setPermission(writing(path), permission);
  }

  @Override
  public void setOwner(Path path, String user, String group) throws IOException {
    attributes.setOwner(writing(path), user, group);
  }

  @Override
  public void setTimes(Path path, long mtimeMs, long atimeMs) throws IOException {
    attributes.setTimes(writing(path), atimeMs, mtimeMs);
  }

  @Override
  public AclStatus getAclStatus(Path path) throws IOException {
    return attributes.getAcl(reading(path));
  }

  @Override
  public void setAcl(Path path, List<AclEntry> entries) throws IOException {
    attributes.editAcl(writing(path), PosixAcl.Edit.REPLACE, entries);
  }

  @Override
  public void modifyAclEntries(Path path, List<AclEntry> entries) throws IOException {
    attributes.editAcl(writing(path), PosixAcl.Edit.MODIFY, entries);
  }

  @Override
  public void removeAclEntries(Path path, List<AclEntry> entries) throws IOException {
    attributes.editAcl(writing(path), PosixAcl.Edit.REMOVE, entries);
  }

  @Override
  public void removeDefaultAcl(Path path) throws IOException {
    attributes.removeAcl(writing(path), true);
  }

  @Override
  public void removeAcl(Path path) throws IOException {
    attributes.removeAcl(writing(path), false);
  }

  @Override
  public void setXAttr(Path path, String name, byte[] value, EnumSet<XAttrSetFlag> flags) throws IOException {
    attributes.setXattr(writing(path), name, value, flags);
  }

  @Override
  public byte[] getXAttr(Path path, String name) throws IOException {
    return getXAttrs(path, Collections.singletonList(name)).get(name);
  }

  @Override
  public Map<String, byte[]> getXAttrs(Path path) throws IOException {
    return attributes.getXattrs(reading(path), null);
  }

  @Override
  public Map<String, byte[]> getXAttrs(Path path, List<String> names) throws IOException {
    return attributes.getXattrs(reading(path), names);
  }

  @Override
  public List<String> listXAttrs(Path path) throws IOException {
    return attributes.listXattrs(reading(path));
  }

  @Override
  public void removeXAttr(Path path, String name) throws IOException {
    attributes.removeXattr(writing(path), name);
  }

  /** Also closes the streams that are still open. */
  @Override
  public void close() throws IOException {
    try {
      super.close();
    } finally {
      if (volume != null) {
        volume.close();
      }
    }
  }

  /** A listing. A symbolic link appears as its target, and is left out if the login cannot reach that. */
  private final class Statuses implements RemoteIterator<FileStatus> {
    private final Path directory;
    /** Null in the listing of a file. */
    private final RemoteIterator<Inode> entries;
    private FileStatus next;

    Statuses(Path directory, RemoteIterator<Inode> entries, FileStatus first) {
      this.directory = directory;
      this.entries = entries;
      next = first;
    }

    @Override
    public boolean hasNext() throws IOException {
      while (next == null && entries != null && entries.hasNext()) {
        Inode entry = entries.next();
        // This constructor takes no colon in the name for the end of a scheme.
        Path path = new Path(SCHEME, uri.getAuthority(), directory.toUri().getPath() + '/' + entry.name());
        try {
          next = status(path, entry.isSymlink() ? permissions.resolve(entry.path, true).inode() : entry);
        } catch (FileNotFoundException | AccessControlException unreachable) {
          continue;
        }
      }
      return next != null;
    }

    @Override
    public FileStatus next() throws IOException {
      if (!hasNext()) {
        throw new NoSuchElementException("the listing has ended");
      }
      FileStatus status = next;
      next = null;
      return status;
    }
  }
}
