// npm's oidc-provider, with a sign-in form that has the ids of Keycloak's. Any password is right.
import { createServer } from 'node:http';
import { text } from 'node:stream/consumers';
import Provider from 'oidc-provider';

const [issuer, callback] = process.argv.slice(2);
const provider = new Provider(issuer, {
  clients: [{ client_id: 'gateways', client_secret: 's3cret', redirect_uris: [callback] }],
  // It sends these claims only from its userinfo endpoint.
  claims: { openid: ['sub'], profile: ['preferred_username', 'groups'] },
  features: { devInteractions: { enabled: false } },
  pkce: { required: () => true },
  findAccount: (_, sub) => ({ accountId: sub, claims: () => ({ sub, preferred_username: sub, groups: ['orders'] }) }),
});

async function interact(request, response) {
  if (request.method === 'GET') {
    response.setHeader('content-type', 'text/html');
    return response.end('<form method=post><input id=username name=username><input id=password><button id=kc-login>Sign in</button></form>');
  }
  const accountId = new URLSearchParams(await text(request)).get('username');
  const grant = new provider.Grant({ accountId, clientId: 'gateways' });
  grant.addOIDCScope('openid profile email');
  await provider.interactionFinished(request, response, { login: { accountId }, consent: { grantId: await grant.save() } });
}

const serve = provider.callback();
const { hostname, port } = new URL(issuer);
createServer((request, response) => (request.url.startsWith('/interaction/') ? interact : serve)(request, response)).listen(port, hostname);
