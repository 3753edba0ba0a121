/** Handles the routes for roles and tokens. They also work on an open node, so that tokens can be issued in advance. */
import {
  type ControllerCommand,
  type ControllerResult,
  hasAppendGrant,
  isExpiredToken,
  LEVEL_6,
  tokenId,
} from '../../../shardctrl/index.ts';
import { ANONYMOUS, type Principal } from '../../api/auth/access.ts';
import { formatToken, TOKEN_BYTES } from '../../api/auth/token.ts';
import { expiryText, tokenView } from '../../api/auth/token-view.ts';
import type { AccessSnapshot, accessRoutes, Handlers, IdentityView, RoleView } from '../../api/index.ts';
import { type Failure, fail, ok, type Result } from '../../api/result.ts';
import { parseDuration } from '../../api/text/duration.ts';
import { announceChange, readAccess } from '../../auth/access-sync.ts';
import { hashToken } from '../../auth/authenticator.ts';
import { BUILT_IN_ROLES } from '../../auth/principal.ts';
import { Deadline } from '../../cluster/rpc/deadline.ts';
import { type AdminContext, controllerTimeout, propose, rejectedCommand } from './admin-context.ts';

const noRole = (name: string): Failure => fail('not_found', `there is no role ${name}`);
/** Does not repeat the id, in case it is a secret. */
const NO_TOKEN = fail('not_found', 'there is no token with this id');

export function accessHandlers(context: AdminContext): Handlers<typeof accessRoutes> {
  async function read<T>(timeoutMs: number, select: (snapshot: AccessSnapshot) => Result<T>): Promise<Result<T>> {
    const table = await readAccess(context, null, timeoutMs);
    if (table === null) return controllerTimeout(context, 'unavailable');
    const nowMs = context.clusterClock.unixMs();
    return select({ roles: table.roles, tokens: table.tokens.filter((token) => !isExpiredToken(token, nowMs)) });
  }

  async function apply(command: ControllerCommand, timeoutMs: number): Promise<Result<ControllerResult>> {
    // `propose` checks the level too, but its error would not name the grant.
    const grantsAppend =
      (command.kind === 'put_access' || command.kind === 'import_access') && hasAppendGrant(command.roles);
    const error = grantsAppend ? context.maps.requireLevel(LEVEL_6, 'a role with the grant append') : null;
    if (error !== null) return { ok: false, error };
    const deadline = new Deadline(context.clock, timeoutMs);
    const kinds = ['ok', 'imported', 'unknown_token', 'unknown_role'] as const;
    const applied = await propose(context, command, timeoutMs, '/v1/admin/roles or /v1/admin/tokens', ...kinds);
    if (!applied.ok) return applied;
    const { result } = applied.value;
    if (result.kind === 'unknown_token') return NO_TOKEN;
    if (result.kind === 'unknown_role') {
      const { role } = result;
      if (command.kind === 'delete_role') return noRole(role);
      return fail('invalid_body', `roles: there is no role ${role}`);
    }
    await announceChange(context, deadline.remainingMs);
    return ok(result);
  }

  async function change<const T>(command: ControllerCommand, timeoutMs: number, response: T): Promise<Result<T>> {
    const applied = await apply(command, timeoutMs);
    return applied.ok ? ok(response) : applied;
  }

  return {
    whoami: async (_input, _timeoutMs, principal = ANONYMOUS) => ok(identityView(principal)),

    roles: (_, timeoutMs) => read(timeoutMs, (snapshot) => ok({ roles: roleViews(snapshot) })),
    role: ({ name }, timeoutMs) =>
      read(timeoutMs, (snapshot) => {
        const role = roleViews(snapshot).find((each) => each.name === name);
        return role === undefined ? noRole(name) : ok(role);
      }),
    putRole: (role, timeoutMs) =>
      change({ kind: 'put_access', roles: [role], tokens: [] }, timeoutMs, { ...role, built_in: false }),
    deleteRole: ({ name }, timeoutMs) => change({ kind: 'delete_role', name }, timeoutMs, { name, deleted: true }),

    tokens: (_, timeoutMs) =>
      read(timeoutMs, ({ tokens }) =>
        ok({ tokens: tokens.toSorted((a, b) => a.created_ms - b.created_ms).map(tokenView) }),
      ),
    token: ({ id }, timeoutMs) =>
      read(timeoutMs, ({ tokens }) => {
        const token = tokens.find(({ hash }) => tokenId(hash) === id);
        return token === undefined ? NO_TOKEN : ok(tokenView(token));
      }),
    createToken({ name, roles, ttl }, timeoutMs) {
      const token = formatToken(context.secretBytes(TOKEN_BYTES));
      const nowMs = context.clusterClock.unixMs();
      const stored = {
        hash: hashToken(token),
        name,
        roles: [...new Set(roles)],
        created_ms: nowMs,
        expires_ms: ttl === undefined ? null : nowMs + parseDuration(ttl)!,
      };
      return change({ kind: 'put_access', roles: [], tokens: [stored] }, timeoutMs, { ...tokenView(stored), token });
    },
    async revokeToken({ id }, timeoutMs) {
      // A longer text may be a secret sent by mistake, which must not reach the controller's log.
      if (id !== tokenId(id)) return NO_TOKEN;
      return change({ kind: 'revoke_token', id }, timeoutMs, { id, deleted: true });
    },

    exportAccess: (_, timeoutMs) => read(timeoutMs, ok),
    async importAccess({ roles, tokens, keep_used_roles: keepUsedRoles, dry_run: dryRun }, timeoutMs) {
      const applied = await apply({ kind: 'import_access', roles, tokens, keepUsedRoles, dryRun }, timeoutMs);
      if (!applied.ok) return applied;
      const outcomes = applied.value;
      if (outcomes.kind !== 'imported') return rejectedCommand(context, outcomes);
      const changes = {
        roles: roles.map((role, i) => ({ ...role, built_in: false, outcome: outcomes.roles[i]! })),
        tokens: tokens.map((token, i) => ({ ...tokenView(token), outcome: outcomes.tokens[i]! })),
      };
      return ok({ roles: countStored(outcomes.roles), tokens: countStored(outcomes.tokens), changes });
    },
  };
}

const countStored = (outcomes: readonly string[]): number =>
  outcomes.filter((outcome) => ['added', 'unchanged', 'replaced'].includes(outcome)).length;

const roleViews = ({ roles }: AccessSnapshot): RoleView[] => [
  ...[...BUILT_IN_ROLES]
    .filter(([name]) => !roles.some((role) => role.name === name))
    .map(([name, grants]) => ({ name, grants, built_in: true })),
  ...roles.map((role) => ({ ...role, built_in: false })),
];

function identityView(principal: Principal): IdentityView {
  const { id, name, roles, expiresMs, grants, limits } = principal;
  return {
    auth_enabled: principal !== ANONYMOUS,
    id,
    name,
    roles,
    expires: expiryText(expiresMs),
    grants,
    ...(Object.keys(limits).length > 0 && { limits }),
    admin: principal.allows('admin'),
    monitor: principal.allows('monitor'),
  };
}
