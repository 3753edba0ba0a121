/** Finds the holder of a lock with the web console, in Chromium on a real, secure cluster. */
import { describe, expect, it, onTestFinished } from 'vitest';
import { HAS_CHROMIUM } from './support/browser.ts';
import { client, cluster, expectAccessible, tab, useConsole, visit } from './support/console-fixture.ts';

describe.skipIf(!HAS_CHROMIUM)("the console's page of locks", () => {
  useConsole();
  const POLL = { timeout: 30_000 };
  const cells = () => tab.page.getByRole('cell').allTextContents();
  const fact = (label: string) => () => tab.page.locator(`dt:text-is("${label}") + dd`).textContent();
  const search = async (text: string) => {
    await tab.labelled('Lock name or prefix').fill(text);
    await tab.page.keyboard.press('Enter');
  };
  const tokenFor = async (name: string, prefixes: string[]) => {
    await client.admin.putRole(
      name,
      prefixes.map((prefix) => ({ prefix, access: 'readwrite' })),
    );
    return (await client.admin.createToken({ name, roles: [name] })).token;
  };
  const hold = async (name: string, holder: string) => {
    const lock = await client.lock(name, { holder, ttl: '5m' });
    onTestFinished(async () => void (await lock.release()));
  };

  it('shows the holder, its token and lease, and the waiters, and follows a handover', async () => {
    tab.provoked = /404/;
    const worker = cluster.connect({ token: await tokenFor('billing', ['jobs/']), timeoutMs: 60_000 });
    const first = await worker.lock('jobs/report', { holder: 'web-1:4711', ttl: '2m' });
    const second = worker.lock('jobs/report', { holder: '<b>web-2</b>' });
    await hold('jobs/cleanup', '');
    await visit('locks');
    await expect.poll(cells, POLL).toEqual(['jobs/cleanup', 'No description', '0', 'jobs/report', 'web-1:4711', '1']);
    await tab.link('jobs/report').click();
    const { lease } = (await client.get('jobs/report'))!;
    const facts = {
      Holder: 'web-1:4711',
      'Access token': 'billing',
      Waiters: '1',
      'Fencing token': `${first.token}`,
      'Lease TTL': '2 min',
      Lease: lease,
    };
    for (const [label, text] of Object.entries(facts)) await expect.poll(fact(label), POLL).toBe(text);
    await expect.poll(fact('Held for at least'), POLL).toMatch(/\d s$/);
    await expectAccessible();

    await first.release();
    await expect.poll(fact('Holder'), POLL).toBe('<b>web-2</b>');
    await (await second).release();
    await tab.sees('Nobody holds a lock with this name');
    await search('bulk/1');
    await tab.sees('This is an ordinary key');
  });

  it('does not call a prefix of a held lock free', async () => {
    tab.provoked = /404/;
    await hold('nightly/report ', 'worker');
    const inspected = tab.page.waitForResponse(/\/v1\/kv\/nightly(\?|$)/);
    await visit('locks?prefix=nightly');
    await inspected;
    await expect.poll(async () => (await cells())[1], POLL).toBe('worker');
    expect(await tab.page.getByText('Nobody holds').count()).toBe(0);
    await search('nightly/report ');
    await tab.sees('worker', 'nightly/report\\x20');
    await search('nightly/other');
    await tab.sees('Nobody holds a lock with this name');
  });

  it('searches only the prefixes of a token, and continues a search that it has cut short', async () => {
    const names = ['a/1', 'b/hidden', ...Array.from({ length: 50 }, (_, i) => `c/${10 + i}`), 'd/1'];
    await Promise.all(names.map((name) => hold(name, 'worker')));
    await visit('locks?key=a/1', await tokenFor('some', ['a/', 'c/', 'd/']));
    await tab.sees('Only the keys up to c/58 were searched');
    await tab.sees('worker', 'a/1');
    await expectAccessible();
    await tab.link('Search the next keys').click();
    await expect.poll(cells, POLL).toEqual(['c/59', 'worker', '0', 'd/1', 'worker', '0']);
    await search('b/hidden');
    await tab.sees('Your token cannot read this prefix');
  });
});
