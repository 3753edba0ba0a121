/**
 * Takes the console's screenshots for the documents, from a real cluster under light load. Run it on a quiet machine,
 * since the overview shows latencies.
 *
 *   npm run screenshots [-- DIRECTORY]
 */

import { execFile } from 'node:child_process';
import { join } from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';
import { promisify } from 'node:util';
import { QuorateClient } from '../../src/kv/client/index.ts';
import { launchBrowser } from '../e2e/support/browser.ts';
import { ConsoleTab } from '../e2e/support/console-tab.ts';
import { LocalCluster, until } from '../e2e/support/local-cluster.ts';
import { PROGRAM } from '../e2e/support/program.ts';

const KEYS = 24_000;
const CALLERS = 8;
const PAUSE_MS = 25;
/** The charts show one minute, which must not include the warm-up. */
const LOAD_MS = 75_000;

const directory = process.argv[2] ?? 'docs/images';
const keyOf = (i: number): string => `sessions/${i}`;
const VALUE = JSON.stringify({ user: 42, cart: 'x'.repeat(300) });

const browser = await launchBrowser();
const cluster = await LocalCluster.start({ secure: true, shards: 4 });
const client = new QuorateClient({
  endpoints: cluster.endpoints,
  ...cluster.access,
  coalesce: false,
  timeoutMs: 60_000,
});
let loading = true;

async function sendLoad(): Promise<void> {
  while (loading) {
    const key = keyOf(Math.floor(Math.random() * KEYS));
    await (Math.random() < 0.3 ? client.put(key, VALUE) : client.get(key));
    await sleep(2 * PAUSE_MS * Math.random());
  }
}

async function fill(): Promise<void> {
  const batching = new QuorateClient({ endpoints: cluster.endpoints, ...cluster.access, timeoutMs: 60_000 });
  for (let first = 0; first < KEYS; first += 500) {
    await Promise.all(Array.from({ length: 500 }, (_, i) => batching.put(keyOf(first + i), VALUE)));
  }
  batching.close();
}

async function takeScreenshots(): Promise<void> {
  const tab = await ConsoleTab.open(browser, cluster.node('n1').http);
  const save = (name: string) => tab.page.screenshot({ path: join(directory, name) });
  await tab.page.setViewportSize({ width: 1360, height: 845 });
  await tab.page.goto('/ui/');
  await tab.logIn(cluster.access.token!);
  await tab.sees('3 healthy nodes', 'Health');
  await tab.labelled('Latency').locator('canvas').waitFor();
  // Loading the page takes CPU from the cluster too, which would show as a spike at the end of the charts.
  await sleep(LOAD_MS);
  await save('console.png');

  // A merge copies its slots, so that there is progress to show. A split would be over at once.
  const { id } = await client.admin.reshard({ shards: 2, maxRateBytes: 128 * 1024 });
  await tab.page.emulateMedia({ colorScheme: 'dark' });
  await tab.link('Resharding').click();
  await until('progress of the plan', 120_000, async () =>
    (await client.admin.planStatus(id))!.moves.some(({ keys }) => (keys ?? 0) > KEYS / 10),
  );
  await tab.sees('slots moved');
  await tab.page.mouse.move(0, 0);
  await save('console-resharding.png');
}

try {
  await fill();
  const backup = [PROGRAM, 'backup', 'create', join(cluster.dir, 'backup')];
  await promisify(execFile)(process.execPath, backup, { env: cluster.environment });
  const finished = takeScreenshots().finally(() => {
    loading = false;
  });
  await Promise.all([finished, ...Array.from({ length: CALLERS }, sendLoad)]);
  console.log(`wrote console.png and console-resharding.png to ${directory}`);
} finally {
  client.close();
  await Promise.all([browser.close(), cluster.close()]);
}
