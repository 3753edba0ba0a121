/** Requests that would undo their client's later ones if they arrived late. The caller provides the delay. */
import type { PlainClient, PlainRequest } from './plain-client.ts';

interface LateRequest extends PlainRequest {
  /** What the client does after it has given up on the request. */
  moveOn(): Promise<unknown>;
  /** A read of the state that the late request must not change. */
  readonly read: string;
}

/** `key` must be unused, and no prefix of another key. */
export type LateCase = (client: PlainClient, key: string) => Promise<LateRequest>;

const release =
  (safeguard?: 'token' | 'key'): LateCase =>
  async (client, key) => {
    const lease = await client.grant(key);
    const token = await client.acquire(key, lease);
    const line = `DELETE /v1/locks/${key}?lease=${lease}${safeguard === 'token' ? `&token=${token}` : ''}`;
    const request = { line, ...(safeguard === 'key' && { headers: { 'Idempotency-Key': token } }) };
    const moveOn = () => client.send(request).then(() => client.acquire(key, lease));
    return { ...request, moveOn, read: `GET /v1/locks/${key}` };
  };

const queueRequest =
  (late: 'join' | 'leave'): LateCase =>
  async (client, key) => {
    await client.acquire(key, await client.grant(key));
    const target = `/v1/locks/${key}?lease=${await client.grant(key)}`;
    const [join, leave] = [`POST ${target}&keep_place=true`, `DELETE ${target}`];
    const [line, next] = late === 'join' ? [join, leave] : [leave, join];
    return { line, moveOn: () => client.status(line).then(() => client.status(next)), read: `GET /v1/locks/${key}` };
  };

const write =
  (requestOf: (key: string, client: PlainClient) => PlainRequest | Promise<PlainRequest>): LateCase =>
  async (client, key) => {
    await client.json(`PUT /v1/kv/${key}`, 1);
    const moveOn = () => client.json(`PUT /v1/kv/${key}`, 3);
    return { ...(await requestOf(key, client)), moveOn, read: `GET /v1/kv/${key}` };
  };

const puts = (...keys: string[]) => keys.map((key) => ({ op: 'put', key, value: '2' }));

/** These rely on the cluster to discard them. */
export const LATE_WRITES = {
  release: release(),
  acquire: queueRequest('join'),
  'request to leave a queue': queueRequest('leave'),
  put: write((key) => ({ line: `PUT /v1/kv/${key}`, body: 2 })),
  'put with a lease': write(async (key, client) => ({ line: `PUT /v1/kv/${key}?lease=${await client.grant(key)}` })),
  delete: write((key) => ({ line: `DELETE /v1/kv/${key}` })),
  'delete by prefix': write((key) => ({ line: `DELETE /v1/kv?prefix=${key}` })),
  batch: write((key) => ({ line: 'POST /v1/batch', body: { ops: puts(key, `{${key}}`) } })),
  transaction: write((key) => ({ line: 'POST /v1/txn', body: { success: puts(key) } })),
  'transaction across shards': write((key) => ({
    line: 'POST /v1/txn',
    body: { success: puts(key, ...[...'abcd'].map((suffix) => key + suffix)) },
  })),
} satisfies Record<string, LateCase>;

/** These are safe however late they reach a node. */
export const GUARDED_RELEASES = {
  'release with a token': release('token'),
  'release with an idempotency key': release('key'),
} satisfies Record<string, LateCase>;

/** Returns the state that the late request must not change. */
export async function stateOf(client: PlainClient, { read }: LateRequest): Promise<string> {
  const { status, text } = await client.send({ line: read });
  return status === 200 ? text : String(status);
}
