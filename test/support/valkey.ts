/** Runs a real Valkey on loopback, as the reference for the Redis protocol and as a source of imports. */
import { spawn, spawnSync } from 'node:child_process';
import { once } from 'node:events';
import { tmpdir } from 'node:os';
import { RespClient } from '../../src/kv/chaos/support/resp-client.ts';
import { until } from '../../src/kv/chaos/support/until.ts';
import { freePorts } from '../e2e/support/ports.ts';

export interface Valkey {
  /** `redis://127.0.0.1:PORT` */
  readonly url: string;
  readonly port: number;
  readonly pid: number;
  close(): Promise<void>;
}

/** valkey-cli comes in the same package. Use both as `skip(!hasValkey(), NEEDS_VALKEY)`. */
export const hasValkey = (): boolean => valkeyVersion() !== undefined;
export const valkeyVersion = (): string | undefined =>
  / v=(\S+)/.exec(spawnSync('valkey-server', ['--version'], { encoding: 'utf8' }).stdout ?? '')?.[1];
export const NEEDS_VALKEY = 'needs valkey-server on the PATH';

/**
 * Starts an empty server that saves nothing, and waits until it accepts connections.
 * @param flags further settings, such as `['--requirepass', 'secret']`
 */
export async function startValkey(flags: readonly string[] = []): Promise<Valkey> {
  const port = (await freePorts(1))[0]!;
  const url = `redis://127.0.0.1:${port}`;
  const args = ['--bind', '127.0.0.1', '--port', String(port), '--save', '', '--dbfilename', `${port}.none`, ...flags];
  const server = spawn('valkey-server', args, { cwd: tmpdir(), stdio: 'ignore' });
  const exited = once(server, 'exit');
  const close = async (): Promise<void> => {
    server.kill('SIGKILL');
    await exited;
  };
  try {
    (await until('Valkey to start', 10_000, () => RespClient.connect(url))).close();
  } catch (error) {
    await close();
    throw error;
  }
  return { url, port, pid: server.pid!, close };
}
