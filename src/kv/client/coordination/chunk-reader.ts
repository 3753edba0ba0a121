/** Reads the chunks of a stream, ahead of its consumer if asked to, and detects a connection that has gone silent. */
import { Signal } from '../../api/signal.ts';
import { abortable, onAbort } from '../abort.ts';
import type { ClientClock } from '../system-ports.ts';

/** Approximates the memory that a buffered chunk takes besides its bytes. */
const CHUNK_OVERHEAD_BYTES = 256;

interface ReaderOptions {
  readonly clock: ClientClock;
  /** The reader aborts it if the stream stays silent. */
  readonly connection: AbortController;
  /** Returns how long to wait for the next chunk. */
  readonly silenceMs: () => number;
  /** How many bytes to buffer ahead of the consumer. With 0, a chunk is read only when the consumer waits for it. */
  readonly aheadBytes: number;
}

export class ChunkReader {
  readonly #options: ReaderOptions;
  readonly #chunks: Uint8Array[] = [];
  readonly #filled = new Signal();
  readonly #drained = new Signal();
  #bytes = 0;
  #isEnded = false;
  /** True if the stream has ended because nothing arrived in time. */
  wasSilent = false;

  constructor(stream: AsyncIterable<Uint8Array>, options: ReaderOptions) {
    this.#options = options;
    onAbort(options.connection.signal, () => this.#drained.notifyAll());
    void this.#fill(stream[Symbol.asyncIterator]());
  }

  /** Resolves to the next chunk, or to undefined if the stream has ended, failed or stayed silent. */
  async next(): Promise<Uint8Array | undefined> {
    while (this.#chunks.length === 0 && !this.#isEnded) {
      this.#drained.notifyAll();
      await this.#filled.wait();
    }
    const chunk = this.#chunks.shift();
    if (chunk !== undefined) this.#bytes -= chunk.length + CHUNK_OVERHEAD_BYTES;
    this.#drained.notifyAll();
    return chunk;
  }

  async #fill(source: AsyncIterator<Uint8Array>): Promise<void> {
    const { clock, connection, silenceMs, aheadBytes } = this.#options;
    while (!connection.signal.aborted) {
      if (this.#bytes >= aheadBytes && !this.#filled.hasWaiters) {
        await this.#drained.wait();
        continue;
      }
      const silence = clock.after(silenceMs(), () => {
        this.wasSilent = true;
        connection.abort();
      });
      const read = await abortable(source.next(), connection.signal).catch(() => null);
      silence.cancel();
      if (!read?.value) break;
      this.#chunks.push(read.value);
      this.#bytes += read.value.length + CHUNK_OVERHEAD_BYTES;
      this.#filled.notifyAll();
    }
    this.#isEnded = true;
    this.#filled.notifyAll();
  }
}
