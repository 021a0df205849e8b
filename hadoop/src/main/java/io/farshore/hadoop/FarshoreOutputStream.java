package io.farshore.hadoop;

import java.io.IOException;
import java.io.OutputStream;
import org.apache.hadoop.fs.FSExceptionMessages;
import org.apache.hadoop.fs.StreamCapabilities;
import org.apache.hadoop.fs.Syncable;

/** Writes a file. After an error all further calls fail, and so does close: a file with a gap never passes for complete. */
final class FarshoreOutputStream extends OutputStream implements Syncable, StreamCapabilities {
  /** Shorter writes are collected in a buffer of this size. */
  private static final int BUFFER_BYTES = 128 << 10;

  private final Volume volume;
  private final OpenFile file;
  private final byte[] buffer = new byte[BUFFER_BYTES];
  private int buffered;
  /** Where the buffer goes. */
  private long offset;
  private IOException failure;
  private boolean isClosed;

  FarshoreOutputStream(Volume volume, OpenFile file) {
    this.volume = volume;
    this.file = file;
    offset = file.sizeAtOpen;
    volume.closeAtEnd(this);
  }

  @Override
  public synchronized void write(int value) throws IOException {
    checkUsable();
    if (buffered == buffer.length) {
      drain();
    }
    buffer[buffered++] = (byte) value;
  }

  @Override
  public synchronized void write(byte[] data, int start, int length) throws IOException {
    if (start < 0 || length < 0 || length > data.length - start) {
      throw new IndexOutOfBoundsException(length + " bytes from " + start + " of " + data.length);
    }
    checkUsable();
    if (length > buffer.length - buffered) {
      drain();
    }
    if (length >= buffer.length) {
      send(data, start, length);
    } else {
      System.arraycopy(data, start, buffer, buffered, length);
      buffered += length;
    }
  }

  @Override
  public synchronized void flush() throws IOException {
    // Wrapping streams flush when they are closed, which may be after this one.
    if (!isClosed) {
      checkUsable();
      drain();
    }
  }

  /** Other clients see only what is committed, so this is as strong as hsync. */
  @Override
  public void hflush() throws IOException {
    hsync();
  }

  @Override
  public synchronized void hsync() throws IOException {
    checkUsable();
    drain();
    try {
      file.sync();
    } catch (IOException e) {
      failure = e;
      throw e;
    }
  }

  @Override
  public boolean hasCapability(String capability) {
    return HSYNC.equalsIgnoreCase(capability) || "hflush".equalsIgnoreCase(capability);
  }

  @Override
  public synchronized void close() throws IOException {
    if (isClosed) {
      return;
    }
    try (OpenFile closing = file) {
      flush();
      closing.sync();
    } finally {
      isClosed = true;
      volume.forget(this);
    }
  }

  private void drain() throws IOException {
    if (buffered > 0) {
      send(buffer, 0, buffered);
      buffered = 0;
    }
  }

  private void send(byte[] data, int start, int length) throws IOException {
    try {
      file.write(offset, data, start, length);
      offset += length;
    } catch (IOException e) {
      failure = e;
      throw e;
    }
  }

  private void checkUsable() throws IOException {
    if (isClosed) {
      throw new IOException(file.path + ": " + FSExceptionMessages.STREAM_IS_CLOSED);
    }
    if (failure != null) {
      throw new IOException("an earlier write has failed: " + failure.getMessage(), failure);
    }
  }
}
