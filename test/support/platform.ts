/** Skips a test, with the reason, on a system that lacks what it needs. Nothing here skips on an ordinary Linux. */
import { once } from 'node:events';
import { createServer } from 'node:net';
import type { TestContext } from 'vitest';

export const IS_WINDOWS = process.platform === 'win32';

export function needsLinux({ skip }: TestContext, feature: string): void {
  skip(process.platform !== 'linux', `needs Linux for ${feature}`);
}

export function needsPosix({ skip }: TestContext, feature: string): void {
  skip(IS_WINDOWS, `needs Linux or macOS for ${feature}`);
}

/** Linux and Windows accept any address in 127.0.0.0/8. macOS has only 127.0.0.1, unless root adds others. */
export async function needsLoopbackAliases({ skip }: TestContext): Promise<void> {
  for (const host of ['127.0.0.2', '127.0.0.3', '127.0.0.4']) {
    const server = createServer().listen(0, host);
    await once(server, 'listening').catch(() => skip(`needs the loopback address ${host}, as on Linux`));
    await once(server.close(), 'close');
  }
}
