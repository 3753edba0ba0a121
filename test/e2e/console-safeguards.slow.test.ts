/** The console says what a change will do, and keeps numbers and buttons in view. The tests run in order on one cluster. */
import { setTimeout as sleep } from 'node:timers/promises';
import { describe, expect, it, onTestFinished } from 'vitest';
import type { HotView } from '../../src/kv/client/index.ts';
import { HAS_CHROMIUM } from './support/browser.ts';
import { client, cluster, expectAccessible, tab, useConsole, visit } from './support/console-fixture.ts';

describe.skipIf(!HAS_CHROMIUM)('the safeguards of the web console', () => {
  useConsole();
  const POLL = { timeout: 10_000 };
  const PHONE = { width: 390, height: 844 };
  const MINUTE_MS = 60_000;
  const dialog = () => tab.page.getByRole('dialog');
  const fact = (name: string) => tab.page.locator(`dt:text-is("${name}") + dd`).allTextContents();

  async function save(): Promise<void> {
    await tab.press('Save');
    await tab.button('Edit').waitFor();
  }

  it("keeps another writer's TTL, and shows the current expiry and the resulting one", async () => {
    await visit('keys?key=bulk/1');
    await tab.press('Edit');
    await tab.labelled('Value').fill('mine');
    for (const text of ['5', '']) await tab.labelled('TTL').fill(text);
    await client.put('bulk/1', 'theirs', { ttl: '7d' });
    await tab.press('Keep my version');
    await save();
    expect((await client.get('bulk/1'))?.expiresInMs).toBeTypeOf('number');
    await tab.press('Edit');
    await tab.labelled('TTL').fill('');
    expect([await fact('Current expiry'), await fact('Expiry after saving')]).toEqual([['in 7d'], ['never']]);
    await expectAccessible();
  });

  it('reopens seven days as 7d, takes 1h30m, and changes only the TTL', async () => {
    await client.put('session', 'old', { ttl: '604795s' });
    await visit('keys?key=session');
    await tab.press('Edit');
    expect.soft(await tab.labelled('TTL').inputValue()).toBe('7d');
    await tab.labelled('TTL').fill('1h30m');
    await client.put('session', 'newer');
    await tab.sees('newer');
    await save();
    const stored = (await client.get('session'))!;
    expect([String(stored.value), Math.ceil(stored.expiresInMs! / MINUTE_MS / 10)]).toEqual(['newer', 9]);
  });

  it('shows the TTL that an overwrite keeps, and can remove it', async () => {
    await client.put('renewed', 'old');
    await visit('keys?key=renewed');
    await tab.press('Edit');
    await tab.labelled('Value').fill('mine');
    await client.put('renewed', 'newer', { ttl: '7d' });
    await tab.labelled('Overwrite it, even if it changes again').check();
    await expect.poll(() => tab.labelled('TTL').inputValue(), { timeout: 10_000 }).toBe('7d');
    await tab.labelled('TTL').fill('');
    await save();
    const stored = (await client.get('renewed'))!;
    expect([String(stored.value), stored.expiresInMs]).toEqual(['mine', null]);
  });

  it('overwrites and deletes a key that is written all the time, when told to', async () => {
    tab.provoked = /404/;
    await client.put('busy', '0');
    let isBusy = true;
    const writer = (async () => {
      // A touch does not create the key again, and leaves the value to the console.
      while (isBusy && (await client.touch('busy', '1h')) !== null) await sleep(50);
    })();
    onTestFinished(() => {
      isBusy = false;
      return writer;
    });
    await visit('keys?key=busy');
    await tab.press('Edit');
    await tab.labelled('Value').fill('mine');
    await tab.labelled('Overwrite it, even if it changes again').check();
    await save();
    expect(String((await client.get('busy'))?.value)).toBe('mine');
    await tab.press('Delete');
    await tab.labelled('Delete it, whatever its value').check();
    await tab.press('Delete key');
    await tab.sees('No key selected');
    expect(await client.get('busy')).toBeNull();
  });

  it.each(['viewer', 'editor'])('takes a value out of the %s when the token may no longer read it', async (view) => {
    tab.provoked = /403/;
    const grant = (prefix: string) => client.admin.putRole(view, [{ prefix, access: 'readwrite' }]);
    await grant('private/');
    await client.put('private/pin', 'the-pin');
    await visit('keys?key=private/pin', (await client.admin.createToken({ name: view, roles: [view] })).token);
    await tab.sees('the-pin');
    if (view === 'editor') {
      await tab.press('Edit');
      await tab.labelled('TTL').fill('1h');
    }
    await grant('public/');
    await expect.poll(() => tab.page.getByText('the-pin').or(tab.labelled('Value')).count(), POLL).toBe(0);
    if (view === 'editor') expect(await tab.labelled('TTL').inputValue()).toBe('1h');
  });

  it('asks before a role gets access to all keys', async () => {
    await visit('access');
    await tab.press('New role');
    await tab.labelled('Name').fill('everything');
    const questions = tab.answer('dismiss');
    await tab.press('Create role');
    await tab.sees('Nothing was saved');
    expect(questions).toEqual([expect.stringContaining('read access to all keys')]);
    tab.answer('accept');
    await tab.press('Create role');
    await dialog().waitFor({ state: 'detached' });
    expect((await client.admin.role('everything')).grants).toEqual([{ prefix: '', access: 'read' }]);
  });

  it("asks before a new token's secret is lost, and keeps it when the own token is revoked", async () => {
    tab.provoked = /401/;
    const own = await client.admin.createToken({ name: 'former', roles: ['admin'] });
    await visit('access', own.token);
    await tab.press('New token');
    await tab.labelled('Name').fill('successor');
    await tab.page.getByRole('checkbox', { name: 'admin' }).check();
    await tab.labelled('Expires after').fill('1h30m');
    await tab.press('Create token');
    const secret = await tab.labelled('Secret').inputValue();
    const questions = tab.answer('dismiss');
    await tab.press('Done', 'Log out');
    await tab.link('Nodes').click();
    await expect.poll(() => questions, POLL).toEqual(Array(3).fill(expect.stringContaining('cannot be shown again')));
    await tab.press('New role');
    await tab.page.keyboard.press('Escape');
    await dialog().waitFor({ state: 'detached' });
    await client.admin.revokeToken(own.id);
    await tab.sees('expired or was revoked');
    expect(await tab.labelled('Secret').inputValue()).toBe(secret);
  });

  it('scrolls to a key that is opened on a phone', async () => {
    await tab.page.setViewportSize(PHONE);
    await visit('keys?prefix=bulk/&key=bulk/0');
    await tab.button('Edit').waitFor();
    await tab.link('150').click();
    const isInView = async () => {
      const { y } = (await tab.labelled('bulk/150').boundingBox())!;
      return y > -1 && y < PHONE.height / 2;
    };
    await expect.poll(isInView, POLL).toBe(true);
  });

  it('confirms a change of replicas with its numbers and the lower fault tolerance', async () => {
    await visit('resharding');
    await tab.labelled('Replicas').fill('2');
    await tab.press('Preview', 'Start');
    const text = await dialog().textContent();
    expect.soft(text).toMatch(/changes the replicas of 2 shards from 3 to 2.*lowers the fault tolerance/s);
    expect.soft(text).not.toContain('slots');
    await tab.press('Start resharding');
    await tab.sees('2 of 2 shards changed');
  });

  it('cuts off no table or button on any page, at any width', async () => {
    const long = 'a-very-long-name-'.repeat(7);
    await client.admin.putRole(long.slice(0, 64), [{ prefix: long, access: 'read' }]);
    await client.admin.createToken({ name: long, roles: [long.slice(0, 64)] });
    const hot = {
      key: long,
      slot: 16_000,
      shard: 's1',
      requests_per_s: 41.2,
      error_per_s: 0,
      key_encoding: 'utf8',
    } as const;
    await tab.page.route(/\/v1\/cluster\/hot/, async (route) => {
      const response = await route.fetch();
      await route.fulfill({ response, json: { ...(await response.json()), keys: [hot] } satisfies HotView });
    });
    await visit('');
    await tab.sees('Nodes up');
    for (const link of await tab.labelled('Pages').getByRole('link').all()) {
      const name = (await link.textContent())!;
      await link.click();
      await tab.page.getByRole('heading', { name, level: 1 }).waitFor();
      for (const width of [1_280, 900, PHONE.width]) {
        await tab.page.setViewportSize({ ...PHONE, width });
        await tab.loaded();
        await expect.poll(() => tab.cutOff(), { ...POLL, message: `${name} at ${width} px` }).toEqual([]);
      }
    }
    await expectAccessible();
    await tab.page.unrouteAll({ behavior: 'wait' });
  });

  it('warns that an undo cannot restore the replicas while a node is down', async () => {
    const { shards } = await client.admin.cluster();
    // A shard needs this node for its third replica. The console's node, n1, must stay.
    const isNeeded = (id: string) => shards.some(({ members }) => members.every(({ node }) => node !== id));
    const victim = ['n3', 'n2'].find(isNeeded)!;
    await cluster.kill(cluster.node(victim));
    const warnings = async () => (await client.admin.undoPlan('p1', { dryRun: true })).warnings?.join();
    await expect.poll(warnings, { timeout: 60_000 }).toContain('not restored');
    await visit('resharding');
    await tab.press('Undo');
    await tab.sees('The number of replicas is not restored', 'Undo of plan p1');
    expect(await tab.page.getByText('already has this layout').count()).toBe(0);
  });
});
