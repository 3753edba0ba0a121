/** Serves the web console, which the build bundles into one HTML file. The file is read on the first request. */

import { createHash } from 'node:crypto';
import { readFile } from 'node:fs/promises';
import { createRequire } from 'node:module';
import { join } from 'node:path';
import { promisify } from 'node:util';
import { gzip } from 'node:zlib';
import type { Request } from 'express';
import { bodyResponse, EMPTY_BODY, epochText, type HttpResponse } from './server/response.ts';

/** The package refers to itself by name, because the source and the bundle lie at different depths. */
const FILE = join(createRequire(import.meta.url).resolve('quorate/package.json'), '../dist/console/index.html');

const sha256 = (text: string): string => createHash('sha256').update(text).digest('base64');

/** Allows the page's own script and style by their hashes. `'self'` would also allow every stored value. */
function securityPolicy(html: string): string {
  const hashOf = (tag: string) => `'sha256-${sha256(new RegExp(`<${tag}[^>]*>(.*?)</${tag}>`, 's').exec(html)![1]!)}'`;
  return [
    "default-src 'none'",
    `script-src ${hashOf('script')}`,
    `style-src ${hashOf('style')}`,
    "connect-src 'self'",
    'img-src data:',
    'font-src data:',
    "base-uri 'none'",
    "form-action 'none'",
    "frame-ancestors 'none'",
    "require-trusted-types-for 'script'",
  ].join('; ');
}

async function loadPage(loginRequired: boolean) {
  const built = await readFile(FILE, 'utf8');
  const html = loginRequired ? built.replace('<html', '<html data-login') : built;
  // The ETag is weak, because the compressed and the uncompressed page share it.
  const etag = `W/"${sha256(html)}"`;
  const headers = Object.entries({
    ETag: etag,
    Vary: 'Accept-Encoding',
    'Content-Security-Policy': securityPolicy(html),
    'X-Content-Type-Options': 'nosniff',
    'Referrer-Policy': 'same-origin',
  }).flat();
  return { etag, headers, plain: Buffer.from(html), compressed: await promisify(gzip)(html) };
}

/** By `loginRequired`. */
const pages = new Map<boolean, ReturnType<typeof loadPage>>();

function cachedPage(loginRequired: boolean): ReturnType<typeof loadPage> {
  const page = pages.get(loginRequired) ?? loadPage(loginRequired);
  pages.set(loginRequired, page);
  page.catch(() => pages.delete(loginRequired));
  return page;
}

/** The page is at `/ui/`, and the other paths redirect to it. */
export const CONSOLE_PATHS = ['/', '/ui', '/ui/'];

export async function consoleResponse(req: Request, loginRequired: boolean, epoch: number): Promise<HttpResponse> {
  if (req.path !== '/ui/') return emptyResponse(302, ['Location', '/ui/', 'Content-Length', '0'], epoch);
  const { etag, headers, plain, compressed } = await cachedPage(loginRequired);
  if (req.headers['if-none-match']?.includes(etag)) return emptyResponse(304, headers, epoch);
  const compress = req.acceptsEncodings('gzip') !== false;
  const response = bodyResponse(200, 'text/html; charset=utf-8', compress ? compressed : plain, epoch);
  response.headers.push(...headers, ...(compress ? ['Content-Encoding', 'gzip'] : []));
  return response;
}

function emptyResponse(status: number, headers: readonly string[], epoch: number): HttpResponse {
  return { status, headers: [...headers, 'X-Quorate-Epoch', epochText(epoch)], body: EMPTY_BODY };
}
