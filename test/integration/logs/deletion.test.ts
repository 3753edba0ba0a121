/** A repeated deletion of a log has no further effect. */
import { expect, test } from 'vitest';
import { loseResponse, simulate } from '../client/tapped-client.ts';
import { fill, LOG, valuesOf } from './helpers.ts';

test('a retry of a deletion keeps the entries and consumers that came after the first attempt', () =>
  simulate(async ({ client, other, tap }) => {
    await fill(client, 5);
    const consumer = `${LOG}/.consumers/late`;
    tap.interceptOnce((request, forward) =>
      loseResponse(request, async () => {
        const response = await forward();
        await other.log(LOG).append('6');
        await other.put(consumer, '5');
        return response;
      }),
    );
    expect(await client.log(LOG).delete()).toBe(5);
    expect(await valuesOf(client.log(LOG))).toEqual(['6']);
    expect((await client.log(LOG).info()).consumers).toMatchObject([{ name: 'late' }]);
  }));

test('a retry of a trim returns the first result', () =>
  simulate(async ({ client, other, tap }) => {
    await fill(client, 5);
    await other.put(`${LOG}/.consumers/slow`, '3');
    const held: string[] = [];
    tap.interceptOnce(loseResponse);
    expect([await client.log(LOG).trim(6, { onHeld: (name) => held.push(name) }), held]).toEqual([3, ['slow']]);
  }));
