/**
 * Holds a node's TLS credentials and reloads them when their files change. Invalid files never replace valid ones.
 *
 * It polls the contents: file notifications miss Kubernetes' symlink swaps and changes on network file systems.
 */
import { isDeepStrictEqual } from 'node:util';
import type { Clock, EventSink, Timer } from '../../../raft/index.ts';
import type { TlsFiles } from '../config.ts';
import { type Credentials, checkCredentials, type PemFiles, readPemFiles } from './credentials.ts';

const POLL_MS = 1_000;

export class CredentialStore {
  readonly #node: string;
  readonly #paths: TlsFiles;
  #current: Credentials;
  #inUse: PemFiles;
  #lastRead: PemFiles;
  #lastError: string | null = null;
  #failures = 0;

  private constructor(node: string, paths: TlsFiles, files: PemFiles) {
    this.#node = node;
    this.#paths = paths;
    this.#current = checkCredentials(node, files);
    this.#inUse = files;
    this.#lastRead = files;
  }

  /** Rejects if a file is unreadable or invalid. */
  static async open(node: string, paths: TlsFiles): Promise<CredentialStore> {
    return new CredentialStore(node, paths, await readPemFiles(paths));
  }

  get current(): Credentials {
    return this.#current;
  }

  /** The wall time at which the first certificate expires. */
  get expiresMs(): number {
    return Math.min(...Object.values(this.#current.expiresMs));
  }

  /** How many changes were rejected. */
  get failures(): number {
    return this.#failures;
  }

  /** Polls the files until the result is cancelled. */
  watch(clock: Clock, event: EventSink, onChange: (credentials: Credentials) => void): Timer {
    let cancelled = false;
    const tick = async (): Promise<void> => {
      const changed = await this.poll(event);
      if (cancelled) return;
      if (changed) onChange(this.#current);
      timer = clock.after(POLL_MS, tick);
    };
    let timer = clock.after(POLL_MS, tick);
    return {
      cancel() {
        cancelled = true;
        timer.cancel();
      },
    };
  }

  /** Returns true if `current` has changed. Files count once two polls agree, as they may be replaced one by one. */
  async poll(event: EventSink): Promise<boolean> {
    const files = await readPemFiles(this.#paths);
    const settled = isDeepStrictEqual(files, this.#lastRead);
    this.#lastRead = files;
    if (!settled) this.#lastError = null;
    if (!settled || isDeepStrictEqual(files, this.#inUse)) return false;
    try {
      this.#current = checkCredentials(this.#node, files);
    } catch (error) {
      const reason = (error as Error).message;
      if (reason === this.#lastError) return false;
      this.#lastError = reason;
      this.#failures++;
      event('error', 'certificates not reloaded; the previous ones stay in use', { reason });
      return false;
    }
    this.#inUse = files;
    event('info', 'certificates reloaded', { expires: new Date(this.expiresMs).toISOString() });
    return true;
  }
}
