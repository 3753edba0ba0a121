/**
 * Session tokens: how far a client has seen each shard's log. See docs/design/routing.md. The module has no
 * dependencies, because the client uses it in browsers.
 *
 *   token  := "1." cluster "." vector        -- the first characters of the cluster id
 *   vector := epoch ("." shard "-" index)*   -- in base 36; shards retired by that epoch may be left out
 */

/** Keeps a token within about 3 KiB, which proxies accept in a header. */
const MAX_SHARDS = 256;
/** No node ever reaches this epoch, so a token with it makes every read linearizable. */
const EPOCH_NEVER = 36 ** 10 - 1;
const NUMBER = '[0-9a-z]{1,10}';

export const SESSION_TOKEN = new RegExp(`^1\\.(${NUMBER})\\.(${NUMBER}(?:\\.${NUMBER}-${NUMBER}){0,${MAX_SHARDS}})$`);

export class SessionVector {
  epoch = 0;
  /** The highest log index seen, by shard. */
  readonly indexes = new Map<number, number>();

  raise(shard: number, index: number): void {
    if (index > (this.indexes.get(shard) ?? 0)) this.indexes.set(shard, index);
  }

  /** Raises this vector to at least an encoded one. */
  merge(encoded: string): this {
    const numbers = encoded.split(/[.-]/).map((digits) => Number.parseInt(digits, 36));
    this.epoch = Math.max(this.epoch, numbers[0]!);
    for (let i = 1; i < numbers.length; i += 2) this.raise(numbers[i]!, numbers[i + 1]!);
    return this;
  }

  encode(): string {
    if (this.indexes.size > MAX_SHARDS || this.epoch === EPOCH_NEVER) return EPOCH_NEVER.toString(36);
    let encoded = this.epoch.toString(36);
    for (const [shard, index] of this.indexes) encoded += `.${shard.toString(36)}-${index.toString(36)}`;
    return encoded;
  }
}

export const formatSessionToken = (cluster: string, vector: string): string => `1.${cluster}.${vector}`;

/** Returns null if the token is malformed. */
export function parseSessionToken(token: string): { readonly cluster: string; readonly vector: string } | null {
  const match = SESSION_TOKEN.exec(token);
  return match && { cluster: match[1]!, vector: match[2]! };
}

/**
 * Returns a token that covers both `current` and `received`, or `received` unless both are valid for the same cluster.
 * @param sent the token of the request that returned `received`. Shards that the node removed from it have retired.
 */
export function mergeSessionTokens(current: string, received: string, sent = ''): string {
  const [ours, theirs, request] = [current, received, sent].map(parseSessionToken);
  if (!ours || !theirs || ours.cluster !== theirs.cluster) return received;
  const merged = new SessionVector().merge(theirs.vector);
  const sentShards = request ? [...new SessionVector().merge(request.vector).indexes.keys()] : [];
  const retired = sentShards.filter((shard) => !merged.indexes.has(shard));
  merged.merge(ours.vector);
  for (const shard of retired) merged.indexes.delete(shard);
  return formatSessionToken(ours.cluster, merged.encode());
}
