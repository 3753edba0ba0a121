/** Audits admin requests that are rejected before a handler could audit them. */
import type { ServerResponse } from 'node:http';
import { type AuthService, type Caller, isAdminTarget } from '../../../api/auth/access.ts';
import { originForm } from '../server/query.ts';
import type { RejectionListener } from '../server/responder.ts';

export const auditRejections =
  (auth: AuthService): RejectionListener =>
  ({ req, res }, status, code) => {
    const target = originForm(req.url ?? '');
    // A 401 comes from the token check, which has already written its own audit record.
    if (status === 401 || !isAdminTarget(target)) return;
    const origin = { address: req.socket.remoteAddress, method: req.method ?? '', target };
    const { locals } = res as ServerResponse & { locals?: { caller: Caller } };
    (locals?.caller ?? auth.identify(req.headers.authorization, origin)).auditRejection(status, code);
  };
