/** Keeps the names that the methods of `client.admin` had up to 0.4.0. Remove this file after one more release. */
import { AccessClient } from './access-client.js';
import { AdminClient } from './admin-client.js';

export abstract class DeprecatedAliases {
  abstract readonly admin: AdminClient;

  // A mapped type would be shorter, but cannot mark its members as deprecated.
  /** @deprecated Use `client.admin`. */ declare addNode: AdminClient['addNode'];
  /** @deprecated Use `client.admin`. */ declare balance: AdminClient['balance'];
  /** @deprecated Use `client.admin`. */ declare balanceStatus: AdminClient['balanceStatus'];
  /** @deprecated Use `client.admin`. */ declare cancelVerification: AdminClient['cancelVerification'];
  /** @deprecated Use `client.admin`. */ declare changeMembers: AdminClient['changeMembers'];
  /** @deprecated Use `client.admin`. */ declare changeSettings: AdminClient['changeSettings'];
  /** @deprecated Use `client.admin`. */ declare cluster: AdminClient['cluster'];
  /** @deprecated Use `client.admin`. */ declare compact: AdminClient['compact'];
  /** @deprecated Use `client.admin`. */ declare compaction: AdminClient['compaction'];
  /** @deprecated Use `client.admin`. */ declare createToken: AdminClient['createToken'];
  /** @deprecated Use `client.admin`. */ declare deleteRole: AdminClient['deleteRole'];
  /** @deprecated Use `client.admin`. */ declare endLease: AdminClient['endLease'];
  /** @deprecated Use `client.admin`. */ declare events: AdminClient['events'];
  /** @deprecated Use `client.admin`. */ declare exportAccess: AdminClient['exportAccess'];
  /** @deprecated Use `client.admin`. */ declare finalizeUpgrade: AdminClient['finalizeUpgrade'];
  /** @deprecated Use `client.admin`. */ declare hot: AdminClient['hot'];
  /** @deprecated Use `client.admin`. */ declare importAccess: AdminClient['importAccess'];
  /** @deprecated Use `client.admin`. */ declare listLeases: AdminClient['listLeases'];
  /** @deprecated Use `client.admin`. */ declare locate: AdminClient['locate'];
  /** @deprecated Use `client.admin`. */ declare map: AdminClient['map'];
  /** @deprecated Use `client.admin`. */ declare members: AdminClient['members'];
  /** @deprecated Use `client.admin`. */ declare move: AdminClient['move'];
  /** @deprecated Use `client.admin`. */ declare okToStop: AdminClient['okToStop'];
  /** @deprecated Use `client.admin`. */ declare planAction: AdminClient['planAction'];
  /** @deprecated Use `client.admin`. */ declare planReceipts: AdminClient['planReceipts'];
  /** @deprecated Use `client.admin`. */ declare planStatus: AdminClient['planStatus'];
  /** @deprecated Use `client.admin`. */ declare plans: AdminClient['plans'];
  /** @deprecated Use `client.admin`. */ declare putRole: AdminClient['putRole'];
  /** @deprecated Use `client.admin`. */ declare recover: AdminClient['recover'];
  /** @deprecated Use `client.admin`. */ declare removeNode: AdminClient['removeNode'];
  /** @deprecated Use `client.admin`. */ declare replaceNode: AdminClient['replaceNode'];
  /** @deprecated Use `client.admin`. */ declare request: AdminClient['request'];
  /** @deprecated Use `client.admin`. */ declare reshard: AdminClient['reshard'];
  /** @deprecated Use `client.admin`. */ declare revokeToken: AdminClient['revokeToken'];
  /** @deprecated Use `client.admin`. */ declare role: AdminClient['role'];
  /** @deprecated Use `client.admin`. */ declare roles: AdminClient['roles'];
  /** @deprecated Use `client.admin`. */ declare setBalance: AdminClient['setBalance'];
  /** @deprecated Use `client.admin`. */ declare setPlanSpeed: AdminClient['setPlanSpeed'];
  /** @deprecated Use `client.admin`. */ declare settings: AdminClient['settings'];
  /** @deprecated Use `client.admin`. */ declare stats: AdminClient['stats'];
  /** @deprecated Use `client.admin`. */ declare tokens: AdminClient['tokens'];
  /** @deprecated Use `client.admin`. */ declare transferLeader: AdminClient['transferLeader'];
  /** @deprecated Use `client.admin`. */ declare upgradeStatus: AdminClient['upgradeStatus'];
  /** @deprecated Use `client.admin`. */ declare verification: AdminClient['verification'];
  /** @deprecated Use `client.admin`. */ declare verifications: AdminClient['verifications'];
  /** @deprecated Use `client.admin`. */ declare verify: AdminClient['verify'];
  /** @deprecated Use `client.admin`. */ declare whoami: AdminClient['whoami'];

  static {
    for (const name of [AccessClient, AdminClient].flatMap(({ prototype }) => Object.getOwnPropertyNames(prototype))) {
      if (name === 'constructor') continue;
      function alias(this: DeprecatedAliases, ...args: unknown[]): unknown {
        return Reflect.apply(this.admin[name as keyof AdminClient], this.admin, args);
      }
      Object.defineProperty(DeprecatedAliases.prototype, name, { value: alias, writable: true, configurable: true });
    }
  }
}
