/** Sends HTTP requests without the safeguards of Quorate's own client, to a simulated cluster or a real one. */

export interface PlainRequest {
  /** The method and the target, such as `GET /v1/kv/a`. */
  readonly line: string;
  readonly body?: unknown;
  readonly headers?: Record<string, string>;
}

export interface PlainResponse {
  readonly status: number;
  readonly text: string;
}

export type PlainSend = (request: PlainRequest) => Promise<PlainResponse>;

/** Returns the parts of a request as they are sent. */
export function partsOf({ line, body, headers = {} }: PlainRequest) {
  const [method, target] = line.split(' ') as ['GET' | 'PUT' | 'POST' | 'DELETE', string];
  return { method, target, headers, body: Buffer.from(JSON.stringify(body) ?? '') };
}

export const withTimeout = (request: PlainRequest, timeoutMs: number): PlainRequest => ({
  ...request,
  line: `${request.line}${request.line.includes('?') ? '&' : '?'}timeout=${timeoutMs}ms`,
});

export class PlainClient {
  readonly send: PlainSend;

  constructor(send: PlainSend) {
    this.send = send;
  }

  async status(line: string): Promise<number> {
    return (await this.send({ line })).status;
  }

  /** Returns the JSON body. Throws unless the request succeeds. */
  async json(line: string, body?: unknown) {
    const { status, text } = await this.send({ line, body });
    if (status >= 300) throw new Error(`${line} got ${status}: ${text}`);
    return JSON.parse(text);
  }

  /** Returns the id of a new lease in the shard of `near`. */
  async grant(near: string, ttl = '1h'): Promise<string> {
    return (await this.json(`POST /v1/leases?near=${near}`, { ttl })).id;
  }

  /** Returns the fencing token. */
  async acquire(lock: string, lease: string): Promise<string> {
    return (await this.json(`POST /v1/locks/${lock}?lease=${lease}`)).token;
  }

  /** True if a write that is fenced with the token takes effect. */
  async passesFence(lock: string, token: string): Promise<boolean> {
    const success = [{ op: 'delete', key: `{${lock}}/resource` }];
    return (await this.json('POST /v1/txn', { compare: [{ key: lock, revision: token }], success })).succeeded;
  }
}
