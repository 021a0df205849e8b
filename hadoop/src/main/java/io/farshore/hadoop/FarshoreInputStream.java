package io.farshore.hadoop;

import java.io.EOFException;
import java.io.IOException;
import java.nio.ByteBuffer;
import java.util.Arrays;
import java.util.Locale;
import org.apache.hadoop.fs.ByteBufferPositionedReadable;
import org.apache.hadoop.fs.ByteBufferReadable;
import org.apache.hadoop.fs.CanUnbuffer;
import org.apache.hadoop.fs.FSExceptionMessages;
import org.apache.hadoop.fs.FSInputStream;
import org.apache.hadoop.fs.FileSystem;
import org.apache.hadoop.fs.StreamCapabilities;

/** Reads a file. Positioned reads take no lock, so they run side by side. The library reads ahead and caches. */
final class FarshoreInputStream extends FSInputStream
    implements ByteBufferReadable, ByteBufferPositionedReadable, CanUnbuffer, StreamCapabilities {
  /** Shorter reads go through a buffer of this size, which spares them the call of the library. */
  private static final int BUFFER_BYTES = 64 << 10;
  private static final byte[] NOTHING = {};

  private final Volume volume;
  private final Inode inode;
  private final OpenFile file;
  private final FileSystem.Statistics statistics;
  private volatile boolean isClosed;
  private long position;
  /** The length that the file is known to have had. A writer may have added to it. */
  private long length;
  private byte[] buffer = NOTHING;
  private long bufferStart;
  private int buffered;

  FarshoreInputStream(Volume volume, Inode inode, FileSystem.Statistics statistics) throws IOException {
    this.volume = volume;
    this.inode = inode;
    this.statistics = statistics;
    file = volume.open(inode, OpenFile.Access.READ);
    length = file.sizeAtOpen;
    volume.closeAtEnd(this);
  }

  @Override
  public synchronized long getPos() {
    return position;
  }

  @Override
  public synchronized void seek(long target) throws IOException {
    checkOpen();
    if (target < 0) {
      throw new EOFException(FSExceptionMessages.NEGATIVE_SEEK + ": " + target);
    }
    if (target > length) {
      length = volume.getattr(inode.number, inode.path).size;
    }
    if (target > length) {
      throw new EOFException(FSExceptionMessages.CANNOT_SEEK_PAST_EOF + ": " + inode.path + " has " + length + " bytes");
    }
    position = target;
  }

  @Override
  public boolean seekToNewSource(long target) {
    return false;
  }

  @Override
  public synchronized long skip(long count) throws IOException {
    checkOpen();
    long skipped = Math.max(0, Math.min(count, length - position));
    position += skipped;
    return skipped;
  }

  @Override
  public synchronized int available() throws IOException {
    checkOpen();
    return (int) Math.max(0, Math.min(length - position, Integer.MAX_VALUE));
  }

  @Override
  public synchronized int read() throws IOException {
    checkOpen();
    if (!isBuffered() && !fill()) {
      return -1;
    }
    statistics.incrementBytesRead(1);
    return buffer[(int) (position++ - bufferStart)] & 0xff;
  }

  @Override
  public int read(byte[] target, int start, int count) throws IOException {
    return read(ByteBuffer.wrap(target, start, count));
  }

  @Override
  public synchronized int read(ByteBuffer target) throws IOException {
    checkOpen();
    if (!target.hasRemaining()) {
      return 0;
    }
    int count;
    if (!isBuffered() && target.remaining() >= BUFFER_BYTES) {
      count = read(position, target);
    } else if (isBuffered() || fill()) {
      int start = (int) (position - bufferStart);
      count = Math.min(target.remaining(), buffered - start);
      target.put(buffer, start, count);
      statistics.incrementBytesRead(count);
    } else {
      count = -1;
    }
    position += Math.max(count, 0);
    return count;
  }

  @Override
  public int read(long offset, byte[] target, int start, int count) throws IOException {
    validatePositionedReadArgs(offset, target, start, count);
    return read(offset, ByteBuffer.wrap(target, start, count));
  }

  @Override
  public int read(long offset, ByteBuffer target) throws IOException {
    checkOpen();
    if (offset < 0) {
      throw new EOFException("position is negative");
    }
    if (!target.hasRemaining()) {
      return 0;
    }
    int count = file.read(offset, target);
    statistics.incrementBytesRead(count);
    return count == 0 ? -1 : count;
  }

  @Override
  public void readFully(long offset, ByteBuffer target) throws IOException {
    long next = offset;
    while (target.hasRemaining()) {
      int count = read(next, target);
      if (count < 0) {
        throw new EOFException(FSExceptionMessages.EOF_IN_READ_FULLY);
      }
      next += count;
    }
  }

  @Override
  public synchronized void unbuffer() {
    buffer = NOTHING;
    buffered = 0;
  }

  @Override
  public boolean hasCapability(String capability) {
    return Arrays.asList(UNBUFFER, READBYTEBUFFER, PREADBYTEBUFFER).contains(capability.toLowerCase(Locale.ROOT));
  }

  @Override
  public synchronized void close() throws IOException {
    if (!isClosed) {
      isClosed = true;
      unbuffer();
      volume.forget(this);
      file.close();
    }
  }

  private boolean isBuffered() {
    return bufferStart <= position && position < bufferStart + buffered;
  }

  /** Returns false at the end of the file. */
  private boolean fill() throws IOException {
    if (buffer == NOTHING) {
      buffer = new byte[BUFFER_BYTES];
    }
    buffered = file.read(position, ByteBuffer.wrap(buffer));
    bufferStart = position;
    return buffered > 0;
  }

  private void checkOpen() throws IOException {
    if (isClosed) {
      throw new IOException(inode.path + ": " + FSExceptionMessages.STREAM_IS_CLOSED);
    }
  }
}
