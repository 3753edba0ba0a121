/** Tracks what one request has seen: its session token, and the position of every replica that served it. */

import { formatSessionToken, parseSessionToken, SessionVector } from '../../api/data/session-token.ts';
import type { Session } from '../../api/index.ts';
import { fail, ok, type Result } from '../../api/result.ts';
import type { ShardMapCache } from '../../cluster/map/shard-map-cache.ts';
import { encodePruned } from '../../cluster/replica/session-position.ts';

const NOTHING_SEEN = new SessionVector().encode();

const clusterOf = (maps: ShardMapCache): string | undefined => maps.map?.clusterId.slice(0, 8);

/** Fails if the session token is malformed or was issued by another cluster. */
export function openSession(maps: ShardMapCache, sessionToken: string | undefined): Result<Session> {
  if (sessionToken === undefined || sessionToken === '') return ok(new RequestSession(maps));
  const parsed = parseSessionToken(sessionToken);
  if (parsed === null) return fail('invalid_argument', 'X-Quorate-Session is malformed');
  if (parsed.cluster !== (clusterOf(maps) ?? parsed.cluster)) {
    return fail('invalid_argument', 'X-Quorate-Session was issued by another cluster');
  }
  return ok(new RequestSession(maps, parsed.cluster, new SessionVector().merge(parsed.vector)));
}

class RequestSession implements Session {
  readonly #maps: ShardMapCache;
  readonly #cluster: string | undefined;
  /** Undefined while `#last` covers everything, so that a plain request passes its replica's vector on unparsed. */
  #vector: SessionVector | undefined;
  #last = NOTHING_SEEN;

  constructor(maps: ShardMapCache, cluster?: string, vector?: SessionVector) {
    this.#maps = maps;
    this.#cluster = cluster;
    this.#vector = vector;
  }

  observe(position: string): void {
    if (position === this.#last) return;
    if (this.#vector !== undefined || this.#last !== NOTHING_SEEN) this.#decoded().merge(position);
    this.#last = position;
  }

  requiredIndex(shard: number): number | null {
    const maps = this.#maps;
    const { epoch, indexes } = this.#decoded();
    if (maps.epoch < epoch || maps.shard(shard) === undefined) return null;
    return indexes.get(shard) ?? 0;
  }

  token(): string | null {
    const cluster = this.#cluster ?? clusterOf(this.#maps);
    if (cluster === undefined) return null;
    return formatSessionToken(cluster, this.#vector ? encodePruned(this.#vector, this.#maps) : this.#last);
  }

  #decoded(): SessionVector {
    this.#vector ??= new SessionVector().merge(this.#last);
    return this.#vector;
  }
}
