package io.farshore.hadoop;

import com.sun.jna.Native;
import com.sun.jna.Pointer;
import java.io.Closeable;
import java.io.IOException;
import java.nio.ByteBuffer;

/** An open file of the library. Any number of threads may use it. */
final class OpenFile implements Closeable {
  /** In the order of FARSHORE_READ, FARSHORE_WRITE and FARSHORE_APPEND. */
  enum Access { READ, WRITE, APPEND }

  /** Most bytes of one call. They pass through native memory, because JNA would copy the whole of an array that it is given. */
  private static final int TRANSFER_MAX = 1 << 20;

  final String path;
  final long sizeAtOpen;
  private final long handle;

  OpenFile(long handle, String path, long sizeAtOpen) {
    this.handle = handle;
    this.path = path;
    this.sizeAtOpen = sizeAtOpen;
  }

  /** Reads some bytes into the buffer, which must have room, and returns their number: 0 at the end of the file. */
  int read(long offset, ByteBuffer target) throws IOException {
    int length = Math.min(target.remaining(), TRANSFER_MAX);
    Pointer memory = allocate(length);
    try {
      int count = (int) check(Library.farshore_read(handle, offset, memory, length));
      if (count > 0) {
        target.put(memory.getByteBuffer(0, count));
      }
      return count;
    } finally {
      Native.free(Pointer.nativeValue(memory));
    }
  }

  void write(long offset, byte[] data, int start, int length) throws IOException {
    Pointer memory = allocate(Math.min(length, TRANSFER_MAX));
    try {
      int done = 0;
      while (done < length) {
        int count = Math.min(length - done, TRANSFER_MAX);
        memory.write(0, data, start + done, count);
        check(Library.farshore_write(handle, offset + done, memory, count));
        done += count;
      }
    } finally {
      Native.free(Pointer.nativeValue(memory));
    }
  }

  /** Puts the bytes that the source had when it was opened at this offset, and shares their blocks. */
  void copy(OpenFile source, long offset) throws IOException {
    check(Library.farshore_copy(source.handle, source.sizeAtOpen, handle, offset));
  }

  void sync() throws IOException {
    check(Library.farshore_fsync(handle));
  }

  @Override
  public void close() throws IOException {
    check(Library.farshore_close(handle));
  }

  private long check(long result) throws IOException {
    return Library.check(result, result == -Library.ESTALE ? path + " must be opened again, as after a failover" : path);
  }

  private static Pointer allocate(int bytes) {
    long address = Native.malloc(Math.max(bytes, 1));
    if (address == 0) {
      throw new OutOfMemoryError("cannot allocate " + bytes + " bytes of native memory");
    }
    return new Pointer(address);
  }
}
