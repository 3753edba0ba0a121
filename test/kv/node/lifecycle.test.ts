import { pino } from 'pino';
import { expect, it } from 'vitest';
import { Lifecycle } from '../../../src/kv/node/lifecycle.ts';

function setup() {
  const lifecycle = new Lifecycle(pino({ level: 'silent' }));
  const calls: string[] = [];
  const open = async (): Promise<void> => {
    for (const name of ['log', 'node']) {
      lifecycle.onStop((graceful) => calls.push(`${graceful ? 'close' : 'abort'} ${name}`));
    }
  };
  return { lifecycle, calls, open };
}

it('runs the hooks once, in reverse order', async () => {
  const { lifecycle, calls, open } = setup();
  await lifecycle.start(open);
  await Promise.all([lifecycle.stop(), lifecycle.stop(), lifecycle.closed]);
  expect(calls).toEqual(['close node', 'close log']);
});

it('runs the remaining hooks after one fails', async () => {
  const { lifecycle, calls, open } = setup();
  await lifecycle.start(open);
  lifecycle.onStop(() => Promise.reject(new Error('EIO')));
  await expect(lifecycle.stop()).rejects.toThrow('EIO');
  await expect(lifecycle.closed).rejects.toThrow('EIO');
  expect(calls).toEqual(['close node', 'close log']);
});

it('reports a fatal error even if a hook hangs', async () => {
  const { lifecycle, open } = setup();
  await lifecycle.start(open);
  lifecycle.onStop(() => new Promise(() => {}));
  lifecycle.fail(new Error('EIO'));
  await expect(lifecycle.closed).rejects.toThrow('EIO');
});

it('releases resources opened after a fatal error during startup', async () => {
  const { lifecycle, calls, open } = setup();
  const starting = lifecycle.start(async () => {
    lifecycle.fail(new Error('EIO'));
    await new Promise(setImmediate);
    await open();
  });
  await expect(starting).rejects.toThrow('EIO');
  expect(calls).toEqual(['abort node', 'abort log']);
});
