/** Drives the system's Chromium, and serves blank pages for it to run scripts in. */
import { once } from 'node:events';
import { existsSync } from 'node:fs';
import { createServer } from 'node:http';
import type { AddressInfo } from 'node:net';
import { type Browser, chromium } from 'playwright-core';

const EXECUTABLE = process.env['E2E_CHROMIUM'] ?? '/usr/bin/chromium';

export const HAS_CHROMIUM = existsSync(EXECUTABLE);

if (!HAS_CHROMIUM) console.warn(`skipping browser tests: ${EXECUTABLE} not found; set E2E_CHROMIUM`);

/** Starts a headless browser in which every name under `.test` resolves to 127.0.0.1. */
export function launchBrowser(): Promise<Browser> {
  const args = ['--host-resolver-rules=MAP *.test 127.0.0.1', '--no-proxy-server'];
  return chromium.launch({ executablePath: EXECUTABLE, args });
}

export interface Site {
  readonly port: number;
  close(): void;
}

/** Serves an empty page at every path, on a free port of 127.0.0.1. */
export async function serveBlankSite(): Promise<Site> {
  const server = createServer((_req, res) => res.setHeader('Content-Type', 'text/html').end('<!doctype html><body>'));
  await once(server.listen(0, '127.0.0.1'), 'listening');
  return { port: (server.address() as AddressInfo).port, close: () => server.close().closeAllConnections() };
}
