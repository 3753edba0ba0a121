/** Leader election: the leader is the holder of a lock. */
import { checkedKey, checkOptions, checkType, type KeyInput, STRING } from '../arguments.ts';
import type { ClientContext } from '../context.ts';
import type { KeyClient } from '../keys/key-client.ts';
import { checkedHolder } from '../keys/lock-keys.ts';
import type { CallOptions } from '../types.ts';
import type { Lock } from './lock.ts';
import type { LockLeases } from './lock-leases.ts';
import { CAMPAIGN_OPTIONS, type LockOptions, LockRequest } from './lock-request.ts';
import { reportStale, STREAM_OPTIONS, type StreamOptions } from './staleness.ts';
import { Watch } from './watch.ts';

export class Election {
  readonly #context: ClientContext;
  readonly #client: KeyClient;
  readonly #leases: LockLeases;
  readonly #key: Buffer;

  constructor(context: ClientContext, client: KeyClient, leases: LockLeases, name: KeyInput) {
    this.#context = context;
    this.#client = client;
    this.#leases = leases;
    this.#key = checkedKey(name, 'name');
  }

  /**
   * Waits until this candidate is the leader. Release the returned lock to resign.
   * @param candidate what `leader()` and `observe()` report, such as an address
   * @example const { signal } = await election.campaign('10.0.0.7:8080');
   */
  async campaign(candidate: string, options: Omit<LockOptions, 'holder'> = {}): Promise<Lock> {
    checkType('candidate', candidate, STRING);
    checkOptions(options, CAMPAIGN_OPTIONS);
    const asCandidate = { ...options, holder: candidate };
    return new LockRequest(this.#context, this.#client, this.#leases, this.#key, asCandidate).acquire();
  }

  /** Returns the current leader, or null if there is none. */
  async leader(options: CallOptions = {}): Promise<string | null> {
    const found = await this.#client.get(this.#key, options);
    return found && checkedHolder(this.#key, found);
  }

  /**
   * Yields the current leader and then every change. Null means that there is none.
   * @throws QuorateError if the leader can no longer be observed, unless `onStale` is given
   * @example for await (const leader of election.observe()) console.log(leader);
   */
  observe(options: StreamOptions = {}): AsyncGenerator<string | null, void, void> {
    checkOptions(options, STREAM_OPTIONS);
    const { timeoutMs, signal } = options;
    const watchOptions = { timeoutMs, signal, key: this.#key, initial: true, progress: false };
    const watch = new Watch(this.#context, this.#client, watchOptions);
    return watch.endWith(this.#leaders(watch, options));
  }

  async *#leaders(watch: Watch, options: StreamOptions): AsyncGenerator<string | null, void, void> {
    let leader: string | null = null;
    let reported: string | null | undefined;
    for await (const event of watch.events()) {
      if (event.type === 'stale') {
        reportStale(options.onStale, event.error);
        reported = undefined;
        continue;
      }
      if (event.type === 'put') leader = event.value === null ? leader : checkedHolder(this.#key, event);
      else if (event.type !== 'synced') leader = null;
      if (event.type === 'reset' || leader === reported) continue;
      reported = leader;
      yield leader;
    }
  }
}
