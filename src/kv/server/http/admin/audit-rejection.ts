/** Audits the admin requests that no handler has audited, whichever step rejects them. */
import type { ServerResponse } from 'node:http';
import { type AuthService, type Caller, isAdminTarget } from '../../../api/access.js';
import { originForm } from '../server/query.js';
import type { RejectionListener } from '../server/responder.js';

export const auditRejections =
  (auth: AuthService): RejectionListener =>
  ({ req, res }, status, code) => {
    const target = originForm(req.url ?? '');
    // Only a check of the token results in 401, and it has recorded the denial.
    if (status === 401 || !isAdminTarget(target)) return;
    const origin = { address: req.socket.remoteAddress, method: req.method ?? '', target };
    const { locals } = res as ServerResponse & { locals?: { caller: Caller } };
    (locals?.caller ?? auth.identify(req.headers.authorization, origin)).auditRejection(status, code);
  };
