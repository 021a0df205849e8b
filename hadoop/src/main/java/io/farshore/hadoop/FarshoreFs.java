package io.farshore.hadoop;

import java.io.IOException;
import java.net.URI;
import java.net.URISyntaxException;
import java.util.EnumSet;
import java.util.List;
import java.util.Map;
import org.apache.hadoop.conf.Configuration;
import org.apache.hadoop.fs.CreateFlag;
import org.apache.hadoop.fs.DelegateToFileSystem;
import org.apache.hadoop.fs.FSDataOutputStream;
import org.apache.hadoop.fs.FileStatus;
import org.apache.hadoop.fs.Options;
import org.apache.hadoop.fs.Path;
import org.apache.hadoop.fs.RemoteIterator;
import org.apache.hadoop.fs.XAttrSetFlag;
import org.apache.hadoop.fs.permission.AclEntry;
import org.apache.hadoop.fs.permission.AclStatus;
import org.apache.hadoop.fs.permission.FsAction;
import org.apache.hadoop.fs.permission.FsPermission;
import org.apache.hadoop.util.Progressable;

/** A Farshore volume for FileContext, which YARN and Spark's streaming use. Name it in fs.AbstractFileSystem.farshore.impl. */
public class FarshoreFs extends DelegateToFileSystem {
  private final FarshoreFileSystem fs = (FarshoreFileSystem) fsImpl;

  /** Hadoop calls this by reflection. */
  public FarshoreFs(URI uri, Configuration conf) throws IOException, URISyntaxException {
    super(uri, new FarshoreFileSystem(), conf, FarshoreFileSystem.SCHEME, false);
  }

  @Override
  public FSDataOutputStream createInternal(Path path, EnumSet<CreateFlag> flags, FsPermission permission, int bufferSize,
      short replication, long blockSize, Progressable progress, Options.ChecksumOpt checksum, boolean createParent) throws IOException {
    CreateFlag.validate(flags);
    if (!flags.contains(CreateFlag.CREATE)) {
      CreateFlag.validate(path, fs.exists(path), flags);
    }
    return fs.create(path, permission, flags, createParent);
  }

  /** The inherited method would remove the target first, in a step of its own. */
  @Override
  public void renameInternal(Path source, Path target, boolean overwrite) throws IOException {
    fs.rename(source, target, overwrite);
  }

  @Override
  public RemoteIterator<FileStatus> listStatusIterator(Path path) throws IOException {
    return fs.listStatusIterator(path);
  }

  @Override
  public void access(Path path, FsAction action) throws IOException {
    fs.access(path, action);
  }

  @Override
  public AclStatus getAclStatus(Path path) throws IOException {
    return fs.getAclStatus(path);
  }

  @Override
  public void setAcl(Path path, List<AclEntry> entries) throws IOException {
    fs.setAcl(path, entries);
  }

  @Override
  public void modifyAclEntries(Path path, List<AclEntry> entries) throws IOException {
    fs.modifyAclEntries(path, entries);
  }

  @Override
  public void removeAclEntries(Path path, List<AclEntry> entries) throws IOException {
    fs.removeAclEntries(path, entries);
  }

  @Override
  public void removeDefaultAcl(Path path) throws IOException {
    fs.removeDefaultAcl(path);
  }

  @Override
  public void removeAcl(Path path) throws IOException {
    fs.removeAcl(path);
  }

  @Override
  public void setXAttr(Path path, String name, byte[] value, EnumSet<XAttrSetFlag> flags) throws IOException {
    fs.setXAttr(path, name, value, flags);
  }

  @Override
  public byte[] getXAttr(Path path, String name) throws IOException {
    return fs.getXAttr(path, name);
  }

  @Override
  public Map<String, byte[]> getXAttrs(Path path) throws IOException {
    return fs.getXAttrs(path);
  }

  @Override
  public Map<String, byte[]> getXAttrs(Path path, List<String> names) throws IOException {
    return fs.getXAttrs(path, names);
  }

  @Override
  public List<String> listXAttrs(Path path) throws IOException {
    return fs.listXAttrs(path);
  }

  @Override
  public void removeXAttr(Path path, String name) throws IOException {
    fs.removeXAttr(path, name);
  }
}
