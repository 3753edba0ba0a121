/** Authentication settings for simulated nodes. */
import { type AuthSettings, hashToken } from '../../src/kv/auth/authenticator.ts';
import { createPrincipal } from '../../src/kv/auth/principal.ts';

export const ROOT_TOKEN = 'the-simulated-root-token';

const ROOT_HASH = hashToken(ROOT_TOKEN);
const ROOT = createPrincipal({ id: null, name: 'root', roles: ['admin'], expiresMs: null });

export const authSettings = (cacheMs: number): AuthSettings => ({
  findLocal: (hash) => (hash === ROOT_HASH ? ROOT : undefined),
  cacheMs,
});
