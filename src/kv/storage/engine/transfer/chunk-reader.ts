/**
 * Reads the files of a checkpoint as a sequence of chunks. The chunks of a file are consecutive, and an empty file has one.
 *
 *   chunk := name_length:u8 name data
 */
import { type FileHandle, open, rm } from 'node:fs/promises';
import { basename } from 'node:path';
import type { TableFile } from '../compression-ratio.ts';
import { LevelFileError } from '../errors.ts';

/** Each chunk takes several turns of both event loops, which under load limit the rate more than copying does. */
const CHUNK_BYTES = 512 * 1024;

/**
 * Yields the chunks, and deletes each file after its last one, so that the checkpoint pins less and less disk space. A
 * chunk is valid until the next is requested. Throws `LevelFileError` if a file cannot be read in full.
 */
export async function* readChunks(files: readonly TableFile[]): AsyncGenerator<Buffer, void> {
  const chunk = Buffer.allocUnsafe(CHUNK_BYTES);
  for (const { path, sizeBytes } of files) {
    const name = basename(path);
    const dataAt = chunk.writeUInt8(name.length) + chunk.write(name, 1, 'latin1');
    let file: FileHandle | undefined;
    try {
      file = await open(path);
      let at = 0;
      do {
        const { bytesRead } = await file.read(chunk, dataAt, Math.min(chunk.length - dataAt, sizeBytes - at), at);
        if (bytesRead === 0 && sizeBytes > 0) throw new Error('it is too short');
        at += bytesRead;
        yield chunk.subarray(0, dataAt + bytesRead);
      } while (at < sizeBytes);
    } catch (error) {
      throw new LevelFileError(name, (error as Error).message, { cause: error });
    } finally {
      await file?.close();
    }
    await rm(path);
  }
}
