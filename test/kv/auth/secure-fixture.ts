/** The real HTTP server and authenticator, over fake services and a table of tokens that tests can change. */
import { formatToken } from '../../../src/kv/api/auth/token.ts';
import { AccessCache } from '../../../src/kv/auth/access-cache.ts';
import { AuditLog } from '../../../src/kv/auth/audit-log.ts';
import { Authenticator, hashToken } from '../../../src/kv/auth/authenticator.ts';
import { createNodeClock } from '../../../src/kv/node/system-ports.ts';
import type { StoredToken } from '../../../src/shardctrl/index.ts';
import { authSettings } from '../../support/sim-auth.ts';
import { ApiFixture } from '../server/http/api-fixture.ts';

const ROLES = [
  { name: 'app', grants: [{ prefix: 'app/', access: 'readwrite' }] },
  { name: 'reader', grants: [{ prefix: 'app/', access: 'read' }] },
  { name: 'appender', grants: [{ prefix: 'app/', access: 'append' }] },
  { name: 'other', grants: [{ prefix: 'other/', access: 'readwrite' }] },
] as const;

export class SecureFixture extends ApiFixture {
  readonly audited: object[] = [];
  readonly #clock = createNodeClock();
  readonly #tokens = new Map<string, StoredToken>();
  #issued = 0;

  override auth = new Authenticator({
    settings: authSettings(600_000),
    refusal: () => null,
    clock: this.#clock,
    nowMs: () => Date.now(),
    cache: new AccessCache({
      clock: this.#clock,
      read: async () => ({ version: '', roles: ROLES, tokens: [...this.#tokens.values()] }),
      failed() {},
    }),
    audit: new AuditLog(this.#clock, (_, msg, fields) => this.audited.push({ msg, ...fields })),
  });

  constructor() {
    super({ secure: true }, { prometheus: (_, res) => res.end('metrics') });
  }

  issue(roles: string[], expiresMs: number | null = null): string {
    const token = formatToken(Buffer.alloc(32, ++this.#issued));
    this.#tokens.set(token, { hash: hashToken(token), name: `${roles}`, roles, created_ms: 0, expires_ms: expiresMs });
    return token;
  }

  async revoke(token: string): Promise<void> {
    this.#tokens.delete(token);
    await this.auth.refresh();
  }

  /** @param line such as `GET /livez` */
  callAs(token: string | null, line: string, body?: object) {
    const [method, path] = line.split(' ') as [string, string];
    const headers = token === null ? {} : { Authorization: `Bearer ${token}` };
    return this.call(method, path, { headers, body: JSON.stringify(body) ?? '' });
  }

  override stop(): Promise<void> {
    this.#clock.close();
    return super.stop();
  }
}
