/** The client's methods for roles and tokens. All but `whoami` need the admin role. */
import type { Grant, Limits } from '../../api/auth/access.ts';
import type {
  AccessChanges,
  AccessSnapshot,
  IdentityView,
  NewTokenView,
  RoleView,
  TokenView,
} from '../../api/index.ts';
import { checkOptions, type OptionTypes, STRING, TTL_OPTIONS, type TtlOptions, ttlMsOf } from '../arguments.ts';
import type { CallOptions } from '../types.ts';
import type { AdminOperation, AdminRequest, AdminResponse } from './admin-request.ts';

/** Without a TTL, the token does not expire. */
export interface TokenOptions extends TtlOptions {
  /** Identifies the holder in the audit log. */
  readonly name: string;
  readonly roles: readonly string[];
}

const TOKEN_OPTIONS: OptionTypes<TokenOptions> = { name: STRING, roles: ['Array'], ...TTL_OPTIONS };

/** The access control methods of `client.admin`. */
export abstract class AccessClient {
  abstract request<Op extends AdminOperation>(
    operation: Op,
    input: AdminRequest<Op>,
    options?: CallOptions,
  ): Promise<AdminResponse<Op>>;

  /**
   * Describes this client's token and its rights.
   * @throws QuorateError `unauthenticated` if the token is missing, expired or revoked
   * @example const { name, grants } = await client.admin.whoami();
   */
  async whoami(options: CallOptions = {}): Promise<IdentityView> {
    return this.request('GET /v1/whoami', {}, options);
  }

  /**
   * Lists the roles, beginning with the built-in ones.
   * @throws QuorateError `permission_denied` without the admin role
   * @example const names = (await client.admin.roles()).map((role) => role.name);
   */
  async roles(options: CallOptions = {}): Promise<readonly RoleView[]> {
    return (await this.request('GET /v1/admin/roles', {}, options)).roles;
  }

  /**
   * Returns a role.
   * @throws QuorateError `not_found` for an unknown role
   * @example const { grants } = await client.admin.role('app');
   */
  async role(name: string, options: CallOptions = {}): Promise<RoleView> {
    return this.request('GET /v1/admin/roles/{name}', { name }, options);
  }

  /**
   * Creates a role or replaces its grants and limits, also for existing tokens.
   * @param options `limits` apply to each token of the role on each node; requests beyond them get `overloaded`
   * @throws QuorateError `conflict` for a built-in role
   * @example await client.admin.putRole('app', [{ prefix: 'app/', access: 'readwrite' }], { limits: { watches: 100 } });
   */
  async putRole(
    name: string,
    grants: readonly Grant[],
    options: CallOptions & { readonly limits?: Limits } = {},
  ): Promise<RoleView> {
    const { limits, ...call } = options;
    return this.request('PUT /v1/admin/roles/{name}', { name, grants, ...(limits && { limits }) }, call);
  }

  /**
   * Deletes a role and takes it from all tokens.
   * @throws QuorateError `not_found` for an unknown role, `conflict` for a built-in one
   * @example await client.admin.deleteRole('app');
   */
  async deleteRole(name: string, options: CallOptions = {}): Promise<void> {
    await this.request('DELETE /v1/admin/roles/{name}', { name }, options);
  }

  /**
   * Lists the valid tokens, oldest first, without their secrets. Tokens from a node's files are not included.
   * @throws QuorateError `permission_denied` without the admin role
   * @example const ids = (await client.admin.tokens()).map((token) => token.id);
   */
  async tokens(options: CallOptions = {}): Promise<readonly TokenView[]> {
    return (await this.request('GET /v1/admin/tokens', {}, options)).tokens;
  }

  /**
   * Creates a token. Its secret cannot be retrieved again.
   * @throws QuorateError `invalid_body` for an unknown role
   * @throws OutcomeUnknown if a token may have been created; its secret is then lost
   * @example const { id, token } = await client.admin.createToken({ name: 'web', roles: ['app'], ttl: '90d' });
   */
  async createToken(spec: TokenOptions, options: CallOptions = {}): Promise<NewTokenView> {
    checkOptions(spec, TOKEN_OPTIONS);
    const ttlMs = ttlMsOf(spec);
    const ttl = ttlMs === undefined ? undefined : `${ttlMs}ms`;
    return this.request('POST /v1/admin/tokens', { name: spec.name, roles: spec.roles, ttl }, options);
  }

  /**
   * Revokes a token and ends its watches.
   * @param id the token's id, not its secret
   * @throws QuorateError `not_found` for an unknown token
   * @example await client.admin.revokeToken(id);
   */
  async revokeToken(id: string, options: CallOptions = {}): Promise<void> {
    await this.request('DELETE /v1/admin/tokens/{id}', { id }, options);
  }

  /**
   * Returns the roles and token hashes, for `importAccess`.
   * @throws QuorateError `permission_denied` without the admin role
   * @example const snapshot = await client.admin.exportAccess();
   */
  async exportAccess(options: CallOptions = {}): Promise<AccessSnapshot> {
    return this.request('GET /v1/admin/access', {}, options);
  }

  /**
   * Adds exported roles and tokens atomically. Replaces roles of the same name and keeps all other roles and tokens.
   * Skips tokens that this cluster has revoked. Returns the outcome for each role and token.
   * @throws QuorateError `conflict` if the result would exceed the size limit
   * @example await standby.admin.importAccess(await primary.admin.exportAccess());
   */
  async importAccess(snapshot: AccessSnapshot, options: CallOptions = {}): Promise<AccessChanges> {
    return (await this.request('PUT /v1/admin/access', snapshot, options)).changes;
  }
}
