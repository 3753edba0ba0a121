/** The saved cursor of a watch whose keys do not change while others do. */
import { expect, test } from 'vitest';
import { simulate } from './tapped-client.ts';

const RETENTION_MS = 2_000;

test('outlives the retention, but only while the watch runs', () =>
  simulate(async ({ cluster, client, other, sleep }) => {
    cluster.watch.retentionMs = RETENTION_MS;
    async function writeOtherKeys(): Promise<void> {
      for (let step = 0; step < 14; step++) {
        await Promise.all(['a', 'b', 'c', 'd', 'e'].map((name) => other.put(`busy/${name}`, 'v')));
        await sleep(RETENTION_MS / 8);
      }
    }
    const events = client.watch({ prefix: 'quiet/' });
    let { cursor } = (await events.next()).value!;
    const saving = (async () => {
      for await (const event of events) cursor = event.cursor;
    })();
    await writeOtherKeys();
    await events.return();
    await saving;

    await other.put('quiet/k', 'missed');
    const resumed = client.watch({ prefix: 'quiet/', cursor });
    expect([(await resumed.next()).value, (await resumed.next()).value]).toMatchObject([
      { type: 'synced' },
      { type: 'put' },
    ]);
    await resumed.return();

    await writeOtherKeys();
    await expect(client.watch({ prefix: 'quiet/', cursor }).next()).rejects.toMatchObject({ code: 'cursor_expired' });
  }));
