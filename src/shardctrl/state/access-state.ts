/** Holds the controller's roles and tokens in memory and writes every change through to rows. */
import { createHash } from 'node:crypto';
import {
  type AccessTable,
  type FormerToken,
  MAX_FORMER_TOKEN_BYTES,
  type StoredRole,
  type StoredToken,
  tokenId,
} from '../model/access.ts';
import { type DigestedRows, RowKind } from './controller-rows.ts';
import { hasRevocation, type RevocationRow, revocationPrefix, withRevocation } from './revocations.ts';

const sizeOf = (value: object | undefined): number => (value ? Buffer.byteLength(JSON.stringify(value)) : 0);

/** The rows of one kind, by name. */
class NamedRows<T extends object> {
  readonly #rows: DigestedRows;
  readonly #kind: RowKind;
  readonly #nameOf: (value: T) => string;
  readonly #values = new Map<string, T>();
  #bytes = 0;
  #sorted: readonly T[] | null = null;

  constructor(rows: DigestedRows, kind: RowKind, nameOf: (value: T) => string) {
    this.#rows = rows;
    this.#kind = kind;
    this.#nameOf = nameOf;
  }

  has(name: string): boolean {
    return this.#values.has(name);
  }

  get(name: string): T | undefined {
    return this.#values.get(name);
  }

  /** Sorted by name. Returns the same array until the next change. */
  all(): readonly T[] {
    this.#sorted ??= [...this.#values.keys()].sort().map((name) => this.#values.get(name)!);
    return this.#sorted;
  }

  /** The total size after `values` are put. */
  bytesWith(values: readonly T[]): number {
    let bytes = this.#bytes;
    for (const [name, value] of new Map(values.map((each) => [this.#nameOf(each), each]))) {
      bytes += sizeOf(value) - sizeOf(this.#values.get(name));
    }
    return bytes;
  }

  /** Adds a value whose row exists. */
  load(value: T): void {
    this.#bytes = this.bytesWith([value]);
    this.#values.set(this.#nameOf(value), value);
    this.#sorted = null;
  }

  put(value: T): void {
    this.load(value);
    this.#rows.put(this.#keyOf(this.#nameOf(value)), value);
  }

  /** Returns false if there is no such row. */
  delete(name: string): boolean {
    this.#bytes -= sizeOf(this.#values.get(name));
    if (!this.#values.delete(name)) return false;
    this.#sorted = null;
    this.#rows.delete(this.#keyOf(name));
    return true;
  }

  #keyOf(name: string): Buffer {
    return Buffer.concat([Buffer.of(this.#kind), Buffer.from(name)]);
  }
}

export class AccessState {
  readonly roles: NamedRows<StoredRole>;
  /** By id. */
  readonly tokens: NamedRows<StoredToken>;
  /** By id. */
  readonly formerTokens: NamedRows<FormerToken>;
  readonly revocations: NamedRows<RevocationRow>;
  #table: AccessTable | null = null;

  constructor(rows: DigestedRows) {
    this.roles = new NamedRows<StoredRole>(rows, RowKind.Role, ({ name }) => name);
    this.tokens = new NamedRows<StoredToken>(rows, RowKind.Token, ({ hash }) => tokenId(hash));
    this.formerTokens = new NamedRows<FormerToken>(rows, RowKind.FormerToken, ({ id }) => id);
    this.revocations = new NamedRows<RevocationRow>(rows, RowKind.Revocations, ({ prefix }) => prefix);
  }

  /** Returns false if there is no such token. */
  revoke(id: string): boolean {
    if (!this.tokens.delete(id)) return false;
    this.revocations.put(withRevocation(this.revocations.get(revocationPrefix(id)), id));
    return true;
  }

  /** Keeps the roles of tokens that are being removed, and forgets the oldest of such tokens if there are too many. */
  keepRoles(tokens: readonly StoredToken[], nowMs: number): void {
    const { formerTokens } = this;
    for (const { hash, roles } of tokens) formerTokens.put({ id: tokenId(hash), roles, removed_ms: nowMs });
    const fits = (): boolean => formerTokens.bytesWith([]) <= MAX_FORMER_TOKEN_BYTES;
    if (fits()) return;
    for (const { id } of formerTokens.all().toSorted((a, b) => a.removed_ms - b.removed_ms)) {
      formerTokens.delete(id);
      if (fits()) return;
    }
  }

  /** Never misses a revocation, but may be true for another token. */
  wasRevoked(id: string): boolean {
    return hasRevocation(this.revocations.get(revocationPrefix(id)), id);
  }

  table(): AccessTable {
    const content = { roles: this.roles.all(), tokens: this.tokens.all(), formerTokens: this.formerTokens.all() };
    if (
      this.#table?.roles !== content.roles ||
      this.#table.tokens !== content.tokens ||
      this.#table.formerTokens !== content.formerTokens
    ) {
      this.#table = { version: createHash('sha256').update(JSON.stringify(content)).digest('hex'), ...content };
    }
    return this.#table;
  }
}
