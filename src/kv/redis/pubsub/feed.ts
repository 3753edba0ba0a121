/** Turns a watch into keyspace notifications. The subscribers of one client share it. */

import { collectionTypeOf } from '../../api/format/collection-codec.ts';
import type { ApiError, KvService, Message, WatchEvent, WatchStream } from '../../api/index.ts';
import type { Allowance } from '../../api/limits/allowance.ts';
import { runInTurn, type ServeContext } from '../commands/definition.ts';
import { notificationsOf } from '../keyspace/channels.ts';
import { type Bytes, toBuffer } from '../protocol/reply.ts';
import { contextOf } from '../steps/store.ts';

/** Charges memory and time to a client for something that outlasts a command: subscriptions, or their watch. */
export interface ClientAccount extends Pick<ServeContext, 'inTurn'> {
  readonly allowance: Allowance;
  release(): void;
}

export interface FeedOptions {
  readonly kv: KvService;
  readonly prefix: Bytes;
  /** For establishing the watch. */
  readonly timeoutMs: number;
  /** The feed releases it. */
  readonly account: ClientAccount;
  readonly notify: (message: Message, subject: Buffer) => void;
  /** Called if the watch ends by itself, after it was established. */
  readonly onLost: () => void;
}

const line = (event: string, name: Buffer): string => `${event} ${name.toString('base64')}\n`;

function encode(event: WatchEvent): string {
  if (event.kind === 'delete') return line('del', event.key);
  if (event.kind === 'expire') return line('expired', event.key);
  // A watch does not tell which command has changed a collection, and `set` would announce a string.
  if (event.kind !== 'put' || event.isTouch || collectionTypeOf(event.item.contentType) !== null) return '';
  return line('set', event.item.key);
}

export class Feed {
  /** Resolves to null once the watch is established, or to the reason why it cannot be. */
  readonly started: Promise<ApiError | null>;
  readonly #options: FeedOptions;
  #stream: WatchStream | null = null;
  #isClosed = false;

  constructor(options: FeedOptions) {
    this.#options = options;
    this.started = this.#start();
  }

  close(): void {
    this.#isClosed = true;
    this.#stream?.close();
    this.#options.account.release();
  }

  async #start(): Promise<ApiError | null> {
    const { kv, prefix, account, timeoutMs } = this.#options;
    const isCancelled = (): boolean => this.#isClosed;
    const result = await kv.watch(
      { filter: { kind: 'prefix', bytes: toBuffer(prefix) }, cursor: null, initial: false, encode },
      contextOf({ allowance: account.allowance, isCancelled }, timeoutMs),
    );
    if (!result.ok) return result.error;
    this.#stream = result.value;
    if (this.#isClosed) this.#stream.close();
    else void this.#run(this.#stream);
    return null;
  }

  async #run(stream: WatchStream): Promise<void> {
    const { account, onLost } = this.#options;
    for (let text = await stream.next(); text !== null && !this.#isClosed; text = await stream.next()) {
      const lines = text.split('\n').slice(0, -1);
      // Deliver within the client's share of the event loop, and read no further events until all are delivered.
      await Promise.all(lines.map((line) => runInTurn(account, () => this.#notify(line))));
    }
    if (!this.#isClosed) onLost();
  }

  #notify(line: string): void {
    const [event, encoded] = line.split(' ') as [string, string];
    const subject = Buffer.from(encoded, 'base64');
    for (const message of notificationsOf(event, subject.toString('latin1'))) this.#options.notify(message, subject);
  }
}
