/** Runs the examples of docs/applications/modelling.md, and checks the results and costs in their comments. */
import { readFileSync } from 'node:fs';
import { expect, test } from 'vitest';
import { onApply } from '../txn/helpers.js';
import { simulate } from './tapped-client.js';

const read = (page: string): string => readFileSync(new URL(`../../../docs/${page}.md`, import.meta.url), 'utf8');
const GUIDE = read('applications/modelling');
const CODE = GUIDE.match(/(?<=^```js\n).*?(?=^```)/gms)!.join('\n');
/** The log entries that a call waits for. Those that finish a transaction follow its response. */
const AWAITED = /^(put|incr|delete|txn|txn_(lock|commit|begin|prepare|decide))$/;
const plural = (count: number, noun: string): string => `${count} ${noun}${count === 1 ? '' : 's'}`;

const run = (code: string) =>
  simulate(async ({ cluster, client, tap, sleep }) => {
    let applied = 0;
    onApply(({ kind }) => {
      if (AWAITED.test(kind)) applied++;
    });
    const check = async (call: () => Promise<unknown>, comment: string) => {
      // Every replica applies each entry. The pauses let the followers catch up.
      await sleep(500);
      applied = tap.sent.length = 0;
      const result = await call();
      await sleep(500);
      const cost = `${plural(tap.sent.length, 'request')}, ${plural(applied / cluster.nodes.length, 'commit')}`;
      for (const claim of comment.split('; ')) {
        if (claim.startsWith('=>')) expect.soft(result, `${call}`).toEqual(new Function(`return ${claim.slice(2)}`)());
        else expect.soft(cost, `${call}`).toBe(claim);
      }
    };
    const checked = code.replaceAll(/^await (.*); \/\/ (.*)/gm, 'await check(() => $1, "$2");');
    expect(checked).not.toMatch(/\/\/ (=>|\d)/);
    await new Function('client', 'check', `return (async () => { ${checked} })()`)(client, check);
  });

test('has the results and costs that it states', () => run(CODE));

test('lets eight logins through without the guard key', () =>
  run(
    `${CODE.replaceAll(/^.*(login-guards|logIn\().*/gm, '')}\nawait successes(times(8, () => logIn('bob'))); // => 8`,
  ));
