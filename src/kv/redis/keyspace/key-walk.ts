/** Reads the names with some prefixes in order, a page at a time. */

import { LIST_KEYS } from '../../api/data/key-range.ts';
import type { KeyRange, KvService, ListedItem, ListRangeRequest, RequestContext } from '../../api/index.ts';
import { MAX_KEY_BYTES } from '../../api/limits/cluster-limits.ts';
import { type Bytes, CommandError, errorReply, toBuffer } from '../protocol/reply.ts';
import { prefixRange } from './grants.ts';

export class KeyWalk {
  readonly #kv: KvService;
  readonly #check: (range: KeyRange) => void;
  /** What remains, with the next range last. */
  readonly #ranges: KeyRange[];

  /**
   * @param prefixes sorted, and without overlap
   * @param check is called before each page, and may throw
   * @param from no name before it is read
   */
  constructor(kv: KvService, prefixes: readonly Bytes[], check: (range: KeyRange) => void, from: Bytes = '') {
    this.#kv = kv;
    this.#check = check;
    this.#ranges = prefixes
      .filter((prefix) => prefix.length <= MAX_KEY_BYTES && (prefix >= from || from.startsWith(prefix)))
      .map((prefix) => ({ ...prefixRange(prefix), start: toBuffer(prefix >= from ? prefix : from) }))
      .reverse();
  }

  /** What remains to be read. */
  get ranges(): readonly KeyRange[] {
    return this.#ranges;
  }

  /** Where the next page begins, or null at the end. */
  get position(): Bytes | null {
    return this.#ranges.at(-1)?.start.toString('latin1') ?? null;
  }

  /**
   * Returns the next page, which may be empty before the end. Each page has the whole timeout of `context`.
   * @throws CommandError
   */
  async next(limit: number, context: RequestContext): Promise<readonly ListedItem[]> {
    return (await this.nextPage({ limit }, context)).items;
  }

  /** Like `next`, but returns the whole page, which can be that of a count. */
  async nextPage(request: Pick<ListRangeRequest, 'limit' | 'isCount'>, context: RequestContext) {
    if (context.isCancelled?.()) throw new CommandError('ERR the connection was closed');
    const range = this.#ranges.pop()!;
    this.#check(range);
    const page = await this.#kv.list({ ...LIST_KEYS, ...range, ...request }, context);
    if (page.kind === 'failed') throw new CommandError(errorReply(page.error));
    const { next } = page;
    if (next !== null && next.compare(range.end!) < 0) this.#ranges.push({ start: next, end: range.end });
    return page;
  }
}
