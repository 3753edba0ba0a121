/** The set-up that the tests of the web console share. */
import type { Browser } from 'playwright-core';
import { afterAll, afterEach, beforeAll, beforeEach, expect } from 'vitest';
import type { QuorateClient } from '../../../src/kv/client/index.ts';
import { launchBrowser } from './browser.ts';
import { ConsoleTab } from './console-tab.ts';
import { LocalCluster } from './local-cluster.ts';

export let cluster: LocalCluster;
export let client: QuorateClient;
export let tab: ConsoleTab;

/** Gives the suite a secure cluster with 1,000 keys, and each test a new tab. */
export function useConsole(): void {
  let browser: Browser;
  beforeAll(async () => {
    browser = await launchBrowser();
    cluster = await LocalCluster.start({ secure: true });
    client = cluster.connect({ timeoutMs: 60_000 });
    await Promise.all(Array.from({ length: 1_000 }, (_, i) => client.put(`bulk/${i}`, 'x'.repeat(1_000))));
  });
  afterAll(() => Promise.all([browser?.close(), cluster?.close()]));
  beforeEach(async () => {
    tab = await ConsoleTab.open(browser, cluster.node('n1').http);
  });
  afterEach(async () => {
    await tab.page.context().close();
    expect(tab.errors.filter((error) => !tab.provoked?.test(error))).toEqual([]);
  });
}

export async function visit(view: string, token = cluster.access.token!): Promise<void> {
  await tab.page.goto(`/#/${view}`);
  await tab.logIn(token);
}

export const expectAccessible = async () => expect.soft(await tab.accessibilityFindings()).toEqual([]);
