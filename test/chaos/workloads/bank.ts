/**
 * Transfers money between accounts; the total must stay constant. POST /v1/txn is not implemented, so all accounts
 * share one key and only single-key atomicity is tested.
 */
import { checkHistory } from '../../checker/check-history.js';
import type { SimRandom } from '../../support/random.js';
import { ACCOUNTS, checkBank, OPENING_BALANCE, parseBalances } from '../oracles/bank-oracle.js';
import { Clients } from './clients.js';
import type { RecordingClient } from './recording-client.js';
import type { Workload, WorkloadContext, WorkloadRun } from './workload.js';

const CLIENTS = 2;

class BankRun implements WorkloadRun {
  readonly #clients: Clients;
  readonly #key: string;
  #sequence = 0;

  constructor(context: WorkloadContext) {
    this.#clients = new Clients('bank', CLIENTS, context);
    this.#key = `${context.prefix}bank`;
  }

  get history() {
    return this.#clients.history;
  }

  async prepare(): Promise<void> {
    const balances = new Array<number>(ACCOUNTS).fill(OPENING_BALANCE);
    const opened = await this.#clients.first.put(this.#key, JSON.stringify({ transfer: 'opening', balances }));
    if (opened.kind !== 'answer') throw new Error(`${this.#key} cannot be written: ${opened.reason}`);
  }

  run(): Promise<void> {
    return this.#clients.loop((client, random) => this.#transfer(client, random));
  }

  async #transfer(client: RecordingClient, random: SimRandom): Promise<void> {
    const read = await client.get(this.#key);
    if (read.kind !== 'answer' || read.answer.kind !== 'found') return;
    const balances = parseBalances(read.answer.value);
    // The oracle reports this read from the history.
    if (balances === null || balances.some((balance) => balance < 0)) return;
    const [from = 0, to = 1] = random.shuffle(balances.map((_, i) => i));
    const amount = random.int(0, balances[from]!);
    balances[from]! -= amount;
    balances[to]! += amount;
    // The transfer ID makes each value unique.
    const value = JSON.stringify({ transfer: `${client.name}:${this.#sequence++}`, balances });
    await client.put(this.#key, value, { ifMatch: String(read.answer.revision) });
  }

  finish(): Promise<void> {
    return this.#clients.readAll([this.#key]);
  }

  check() {
    const operations = this.history.operations();
    const violation = checkHistory(operations);
    const violations = [...checkBank(operations), ...(violation === null ? [] : [violation])];
    return [...this.#clients.violations(), ...violations.map((message) => this.#clients.finding(message))];
  }

  close(): void {
    this.#clients.close();
  }
}

export const BANK: Workload = {
  name: 'bank',
  description: 'transfers between accounts in one key under If-Match; the total must stay constant',
  start: (context) => new BankRun(context),
};
