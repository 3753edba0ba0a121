/** The console does what it shows, although others change the cluster meanwhile. The tests run in order on one cluster. */
import { describe, expect, it } from 'vitest';
import type { ClusterView, HotView, PlanView } from '../../src/kv/client/index.ts';
import { HAS_CHROMIUM } from './support/browser.ts';
import { client, cluster, expectAccessible, tab, useConsole, visit } from './support/console-fixture.ts';

describe.skipIf(!HAS_CHROMIUM)('actions in the web console', () => {
  useConsole();
  const POLL = { timeout: 60_000 };
  const SLOW = { maxRateBytes: 1_024 };
  const dialog = () => tab.page.getByRole('dialog');
  const shardCount = async () => (await client.admin.cluster()).shards.length;
  const status = async (id?: string) => (await client.admin.planStatus(id))!;
  const fact = (plan: string, name: string) =>
    tab.labelled(`Plan ${plan}`).locator(`dt:text-is("${name}") + dd`).allTextContents();

  async function ended(plan?: Pick<PlanView, 'id'>): Promise<PlanView> {
    await expect.poll(async () => (await status(plan?.id)).ended, POLL).toBeDefined();
    return status(plan?.id);
  }

  async function expectObsolete(title: string, action: string, reason: string): Promise<void> {
    await dialog().getByText(reason).waitFor();
    expect(await dialog().getByRole('heading').textContent()).toBe(title);
    expect(await dialog().getByRole('button', { name: action }).isDisabled()).toBe(true);
  }

  /** Changes the responses to a polled request, until the end of the test. */
  async function rewrite<T>(url: RegExp, change: (view: T) => T): Promise<void> {
    await tab.page.route(url, async (route) => {
      const response = await route.fetch();
      await route.fulfill({ response, json: change(await response.json()) });
    });
  }

  it("keeps a drain's dialogs from turning into their opposites", async () => {
    // A real drain of so little data ends before a dialog could be opened.
    let draining = true;
    await rewrite<ClusterView>(/\/v1\/cluster(\?|$)/, (view) => ({
      ...view,
      nodes: view.nodes.map((node) => (node.id === 'n3' && draining ? { ...node, draining } : node)),
    }));
    await visit('nodes');
    const button = tab.labelled('All nodes').locator('tr', { hasText: 'n3' }).locator('button');
    await button.click();
    draining = false;
    await expectObsolete('Stop draining n3?', 'Stop draining', 'n3 is no longer being drained');
    await expectAccessible();
    await tab.press('Back');
    await button.click();
    draining = true;
    await expectObsolete('Drain and remove n3?', 'Drain node', 'n3 is already being drained');
    draining = false;
    await expect.poll(() => button.textContent(), POLL).toBe('Drain');
    await expectObsolete('Drain and remove n3?', 'Drain node', 'n3 is already being drained');
    await tab.page.unrouteAll({ behavior: 'wait' });
  });

  it('says when the chosen follower has become the leader', async () => {
    await visit('shards');
    await tab.press('Transfer');
    const node = await tab.labelled('New leader').inputValue();
    await client.admin.transferLeader('s1', node);
    await expectObsolete('Transfer the leadership of s1?', 'Transfer leadership', `${node} is no longer a follower`);
  });

  it.each([
    ['changed', () => client.put('doomed', 'new'), 'The key has changed'],
    ['deleted', () => client.delete('doomed'), 'The key is gone'],
  ])('says when the key to delete was %s', async (_, change, reason) => {
    tab.provoked = /404/;
    await client.put('doomed', 'old');
    await visit('keys?key=doomed');
    await tab.press('Delete');
    await change();
    await expectObsolete('Delete this key?', 'Delete key', reason);
  });

  it('says when the role to delete is gone', async () => {
    await client.admin.putRole('brief', []);
    await visit('access');
    await tab.button('Delete').waitFor();
    await client.admin.deleteRole('brief');
    await tab.press('Delete');
    await expectObsolete('Delete the role brief?', 'Delete role', 'has been deleted meanwhile');
  });

  it('shows long keys whole among the hot keys and in the list', async () => {
    const names = ['a', 'b'].map((mark) => `long/${'tenant-0001:'.repeat(8)}${mark}${':session'.repeat(8)}`);
    for (const name of names) await client.put(name, '');
    const rates = { slot: 1, shard: 's1', requests_per_s: 9, error_per_s: 0, key_encoding: 'utf8' } as const;
    await rewrite<HotView>(/\/v1\/cluster\/hot/, (view) => ({
      ...view,
      keys: names.map((key) => ({ key, ...rates })),
    }));
    await visit('load');
    for (const view of ['load', 'keys?prefix=long/']) {
      await tab.page.goto(`/ui/#/${view}`);
      const links = tab.labelled(view === 'load' ? 'Hot keys' : 'Key list').locator('.mono', { hasText: 'session' });
      await links.nth(1).waitFor();
      const hiddenPixels = await links.evaluateAll((elements) =>
        elements.flatMap((each) => [each, each.closest('.scrollable, ul')!]).map((e) => e.scrollWidth - e.clientWidth),
      );
      expect(hiddenPixels).toEqual([0, 0, 0, 0]);
    }
    await tab.page.unrouteAll({ behavior: 'wait' });
  });

  it("shows where a cancelled merge left the slots, and that the plan's dialog is obsolete", async () => {
    const plan = await client.admin.reshard({ shards: 1, ...SLOW });
    await visit('resharding');
    await tab.press('Target');
    await tab.sees('To be retired');
    await tab.press('Cancel');
    await client.admin.planAction(plan.id, 'cancel');
    await expectObsolete(`Cancel plan ${plan.id}?`, 'Cancel plan', `Plan ${plan.id} has ended`);
    await tab.press('Back');
    await tab.sees('did not reach its target');
    const rows = tab.labelled(`Plan ${plan.id}`).getByRole('row');
    expect(await rows.filter({ hasText: 'Kept' }).count()).toBe(2);
    const { shards } = await client.admin.cluster();
    const shares = Object.fromEntries(shards.map(({ id, slot_count }) => [id, slot_count]));
    expect(await ended(plan)).toMatchObject({ retired_shards: [], shares });
  });

  it('does not let a key press that was meant for Pause resume the plan', async () => {
    const plan = await client.admin.reshard({ shards: 1, ...SLOW });
    await visit('resharding');
    await tab.button('Pause').focus();
    await client.admin.planAction(plan.id, 'pause');
    await tab.button('Resume').waitFor();
    expect(await tab.page.locator('button:focus').count()).toBe(0);
    await tab.button('Resume').press('Enter');
    await tab.button('Pause').and(tab.page.locator(':focus')).waitFor();
    await client.admin.planAction(plan.id, 'cancel');
    await ended(plan);
  });

  it('marks an open preview as outdated, and previews again', async () => {
    await visit('resharding');
    await tab.labelled('Shards').fill('3');
    await tab.press('Preview', 'Start');
    await ended(await client.admin.reshard({ shards: 4, fast: true }));
    await expectObsolete('Reshard to 3 shards?', 'Start resharding', 'The preview is outdated');
    await tab.press('Back');
    await tab.sees('This preview is outdated');
    expect(await tab.button('Start').count()).toBe(0);
    await expectAccessible();
    await tab.press('Preview again');
    await tab.sees('To be retired', 'New plan');
  });

  it('starts nothing from an outdated preview, even if it has not heard of the change', async () => {
    tab.provoked = /409/;
    const stale = await client.admin.cluster();
    const latest = await status();
    await rewrite(/\/v1\/cluster(\?|$)/, () => stale);
    await tab.page.route(/\/v1\/admin\/reshard(\?|$)/, async (route) =>
      route.fulfill({ response: await route.fetch(), ...(route.request().method() === 'GET' && { json: latest }) }),
    );
    await visit('resharding');
    await tab.labelled('Shards').fill('5');
    await tab.press('Preview', 'Start');
    const other = await ended(await client.admin.move({ slots: '0-9', to: stale.shards.at(-1)!.id, fast: true }));
    await tab.press('Start resharding');
    await expectObsolete('Reshard to 5 shards?', 'Start resharding', 'The preview is outdated');
    await tab.press('Back');
    await tab.sees('This preview is outdated');
    expect((await status()).id).toBe(other.id);
    await tab.page.unrouteAll({ behavior: 'wait' });
  });

  it("sets and shows a plan's limits, and lifts both to go fast", async () => {
    await visit('resharding');
    const fields = { Shards: '2', 'Copy limit (MiB/s)': '0.001', 'Latency limit (ms)': '20' };
    for (const [label, text] of Object.entries(fields)) await tab.labelled(label).fill(text);
    await tab.press('Preview', 'Start', 'Start resharding');
    await tab.sees('also lifts the copy limit');
    const plan = await status();
    expect(plan).toMatchObject({ max_rate_bytes: 1_049, max_latency_ms: 20 });
    expect([await fact(plan.id, 'Copy limit'), await fact(plan.id, 'Latency limit')]).toEqual([
      ['1 KiB/s'],
      ['p99 of 20 ms'],
    ]);
    await expectAccessible();
    await tab.press('Go fast');
    expect((await ended(plan)).state).toBe('done');
    await expect.poll(() => fact(plan.id, 'Latency limit'), POLL).toEqual(['None']);
    expect(await fact(plan.id, 'Copy limit')).toEqual([]);
  });

  it('undoes a plan after a preview and a confirmation', async () => {
    const { id } = await status();
    await visit('resharding');
    await tab.sees(`quorate reshard undo ${id}`);
    await tab.press('Undo');
    await tab.sees('Slots to move', `Undo of plan ${id}`);
    await expectAccessible();
    expect((await status()).id).toBe(id);
    await tab.press('Start', 'Undo plan');
    await tab.sees(`undoes plan ${id}`);
    await ended();
    expect(await shardCount()).toBe(4);
  });

  it('finishes a cancelled undo, and undoes an earlier plan', async () => {
    const { id } = await ended(await client.admin.reshard({ shards: 8, fast: true }));
    const undo = await client.admin.undoPlan(id, SLOW);
    await client.admin.planAction(undo.id, 'cancel');
    await visit('resharding');
    await tab.sees(`quorate reshard undo ${id}`, `Plan ${undo.id}`);
    await tab.press('Finish undo', 'Start', 'Undo plan');
    await dialog().waitFor({ state: 'detached' });
    expect(await ended()).toMatchObject({ state: 'done', undoes: id });
    expect(await shardCount()).toBe(4);

    await tab.link('p1').click();
    await tab.labelled('Plan p1').getByRole('button', { name: 'Undo' }).click();
    await tab.press('Start', 'Undo plan');
    await dialog().waitFor({ state: 'detached' });
    expect(await ended()).toMatchObject({ state: 'done', undoes: 'p1' });
    expect((await client.admin.cluster()).shards.map(({ slot_count }) => slot_count)).toEqual([8_192, 8_192]);
  });

  it('undoes a plan that has changed only weights', async () => {
    const weights = Object.fromEntries((await client.admin.cluster()).shards.map(({ id }) => [id, 2]));
    const { id, moves } = await ended(await client.admin.reshard({ weights }));
    expect(moves).toEqual([]);
    await visit('resharding');
    await tab.sees(`quorate reshard undo ${id}`);
    await tab.press('Undo', 'Start', 'Undo plan');
    await dialog().waitFor({ state: 'detached' });
    expect(await ended()).toMatchObject({ state: 'done', undoes: id });
  });

  it('offers a monitor token no undo', async () => {
    await visit('resharding', (await client.admin.createToken({ name: 'monitor', roles: ['monitor'] })).token);
    await tab.button('Target').waitFor();
    expect(await tab.page.getByRole('button', { name: /undo|fast/i }).count()).toBe(0);
  });

  it('lists a drain and a lost majority among the events, while the controller has none', async () => {
    await cluster.whenReady(await cluster.join('n4'));
    await client.admin.removeNode('n4');
    await visit('events');
    await tab.sees('The drain of n4 finished');
    for (const id of ['n2', 'n3']) await cluster.kill(cluster.node(id));
    await tab.press('Errors');
    await tab.sees('The controller has no reachable majority');
    await tab.sees(/s\d+ has no reachable majority/);
    await tab.press('All');
    await tab.sees('The drain of n4 finished');
    expect(await tab.page.getByText(/^The drain of n4 (started|finished)/).count()).toBe(2);
    for (const id of ['n2', 'n3']) cluster.startNode(cluster.node(id));
    await tab.sees('The controller has a majority again');
  });
});
