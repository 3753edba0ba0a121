/**
 * Loads the tokens in a node's files. They need no controller, so they work when quorum is lost.
 * A file has one token or `sha256:<hash>` per line, and may have comment lines that start with `#`.
 */
import { readFileSync } from 'node:fs';
import type { Clock, EventSink } from '../../raft/index.ts';
import { withoutTokens } from '../api/auth/token.ts';
import { decodeUtf8 } from '../api/text/utf8.ts';
import type { AuthConfig } from '../config/config.ts';
import { type AuthSettings, hashToken } from './authenticator.ts';
import { createPrincipal } from './principal.ts';

const RELOAD_MS = 1_000;
const NO_HASHES: ReadonlySet<string> = new Set();

/** Returns the hashes of a token file's tokens. Errors never quote a line, because it may be a secret. */
function parseHashes(text: string): string[] {
  return text.split('\n').flatMap((raw, i) => {
    const line = raw.trim();
    if (line === '' || line.startsWith('#')) return [];
    if (/^sha256:[0-9a-f]{64}$/.test(line)) return [line.slice(-64)];
    if (/^(?!sha256:)[!-~]{16,}$/i.test(line)) return [hashToken(line)];
    throw new Error(`line ${i + 1} must be a token of at least 16 characters without spaces, or sha256:<hash>`);
  });
}

/** Equal for files with the same tokens, whatever their order, their comments, and the form of each line. */
const fingerprintOf = (hashes: ReadonlySet<string>): string => hashToken([...hashes].sort().join()).slice(0, 16);

/** Loads a token file and keeps reloading it. Returns a function that gives the current hashes of its tokens. */
function followFile(setting: string, path: string, clock: Clock, event: EventSink): () => ReadonlySet<string> {
  const load = (): string[] | Error => {
    try {
      return parseHashes(decodeUtf8(readFileSync(path), 'content'));
    } catch (error) {
      const { code, message } = error as NodeJS.ErrnoException;
      return new Error(
        withoutTokens(`${setting}: cannot use ${path}: ${code === 'ENOENT' ? 'no such file' : message}`),
      );
    }
  };
  let last = load();
  if (last instanceof Error) throw last;
  if (last.length === 0) event('warn', 'token file is empty', { setting });
  let hashes = new Set(last);
  const reload = (): void => {
    clock.after(RELOAD_MS, reload);
    const loaded = load();
    if (String(loaded) === String(last)) return;
    last = loaded;
    if (loaded instanceof Error) {
      event('error', 'token file not reloaded; its previous tokens remain valid', { reason: loaded.message });
    } else {
      hashes = new Set(loaded);
      event('info', 'token file reloaded', { setting, tokens: hashes.size });
    }
  };
  clock.after(RELOAD_MS, reload);
  return () => hashes;
}

/**
 * Follows the files for as long as `clock` runs.
 * @throws if a file is unreadable or malformed
 */
export function loadAuthSettings(config: AuthConfig, clock: Clock, event: EventSink): AuthSettings {
  const follow = (name: string, role: string, path: string | null) => {
    const setting = `auth.${name}_token_file`;
    const principal = createPrincipal({ id: null, name, roles: [role], expiresMs: null });
    return { setting, principal, hashes: path === null ? () => NO_HASHES : followFile(setting, path, clock, event) };
  };
  const files = [
    follow('root', 'admin', config.rootTokenFile),
    follow('monitor', 'monitor', config.monitorTokenFile),
    follow('backup', 'backup', config.backupTokenFile),
  ];
  return {
    findLocal: (hash) => files.find(({ hashes }) => hashes().has(hash))?.principal,
    fingerprints: () => Object.fromEntries(files.map(({ setting, hashes }) => [setting, fingerprintOf(hashes())])),
    cacheMs: config.cacheMs,
  };
}
