// The outside services that the tests of anchors use, behind one port on the loopback address. Run it as
//     NODE_PATH=target/chains/node_modules node services.js FOLDER
// It writes the authority's root certificate to FOLDER/tsa-root.pem, and prints its URL.
//
//   /tsa        `openssl ts -reply`
//   /bitcoin    bcoin in regtest mode, with the calls and error codes of Bitcoin Core that it lacks
//   /calendar   a mock OpenTimestamps calendar, which publishes its commitments on that chain
//   /ethereum   anvil, which is also the signer, and mines only on request
//   /control    POST sets `faults`, and the reply lists what was signed and broadcast
'use strict';

const { execFileSync, spawn } = require('child_process');
const crypto = require('crypto');
const fs = require('fs');
const http = require('http');
const Module = require('module');
const path = require('path');

const folder = process.argv[2];
// `down` lists services that answer 503. With `hold`, a broadcast gets no reply; with "after", the chain has received it.
const faults = { down: [], hold: null };
// `held` counts the broadcasts that have got no reply since `hold` was last set.
const seen = { signed: [], broadcast: [], held: 0 };
const never = () => new Promise(() => {});
const sha256 = (bytes) => crypto.createHash('sha256').update(bytes).digest();
const failure = (code, message) => Object.assign(new Error(message), { code });

function authority() {
  const openssl = (words) => execFileSync('openssl', words.split(' '), { cwd: folder, stdio: 'pipe' });
  const create = 'req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -config tsa.cnf';
  fs.copyFileSync(path.join(__dirname, 'tsa.cnf'), path.join(folder, 'tsa.cnf'));
  openssl(`${create} -subj /CN=root -extensions ca -keyout tsa-root.key -out tsa-root.pem`);
  openssl(`${create} -subj /CN=signer -extensions signer -keyout tsa.key -out tsa.pem -CA tsa-root.pem -CAkey tsa-root.key`);
  return (query) => {
    fs.writeFileSync(path.join(folder, 'query.tsq'), query);
    return openssl('ts -reply -config tsa.cnf -queryfile query.tsq -signer tsa.pem -inkey tsa.key');
  };
}

async function bitcoin() {
  // Everything is in memory and in JavaScript, so that no native module has to be built.
  process.env.NODE_BACKEND = 'js';
  const load = Module._load;
  Module._load = (name, ...rest) => (name === 'leveldown' ? class {} : load(name, ...rest));
  const bcoin = require('bcoin');
  bcoin.set('regtest');
  bcoin.consensus.COINBASE_MATURITY = 1;
  const node = new bcoin.FullNode({ network: 'regtest', memory: true, workers: false, prefix: folder, walletWitness: true });
  const plugin = node.use(bcoin.wallet.plugin);
  // Its own servers stay closed, and it never connects to a peer.
  node.http.open = plugin.http.open = node.pool.forceSync = async () => {};
  // SegWit is active from the start, as it is in Bitcoin Core's regtest.
  const { ACTIVE, DEFINED } = require('bcoin/lib/blockchain/common').thresholdStates;
  node.chain.getState = async (_, deployment) => (deployment.name === 'segwit' ? ACTIVE : DEFINED);
  node.on('error', (error) => console.error(error));
  await node.open();
  const wallet = plugin.wdb.primary;
  const address = await wallet.receiveAddress();
  // The wallet follows the chain through a queue.
  const settle = async () => {
    await new Promise(setImmediate);
    (await plugin.wdb.txLock.lock())();
  };
  const own = {
    async generate(count) {
      for (let mined = 0; mined < count; mined++) await node.chain.add(await node.miner.mineBlock(null, address));
    },
    // bcoin cannot encode a transaction without inputs, so these two pass the data alone.
    createrawtransaction: (_, outputs) => outputs.data,
    async fundrawtransaction(data) {
      const transaction = new bcoin.MTX();
      transaction.addOutput(bcoin.Script.fromNulldata(Buffer.from(data, 'hex')), 0);
      await wallet.fund(transaction, { rate: 10_000 });
      return { hex: transaction.toRaw().toString('hex'), fee: transaction.getFee() / 1e8 };
    },
    async signrawtransactionwithwallet(hex) {
      const transaction = bcoin.MTX.fromRaw(hex, 'hex');
      transaction.view = await wallet.getCoinView(transaction);
      await wallet.sign(transaction);
      seen.signed.push(transaction.txid());
      return { hex: transaction.toRaw().toString('hex'), complete: transaction.isSigned() };
    },
    async sendrawtransaction(hex) {
      const transaction = bcoin.TX.fromRaw(hex, 'hex');
      await broadcast(transaction.txid(), async () => {
        if (node.mempool.hasEntry(transaction.hash('hex'))) return;
        if (await node.mempool.addTX(transaction)) throw failure(-25, 'bad-txns-inputs-missingorspent');
      });
      return transaction.txid();
    },
    async gettransaction(id) {
      const found = await wallet.getTX(Buffer.from(id, 'hex').reverse().toString('hex'));
      if (!found) throw failure(-5, 'Invalid or non-wallet transaction id');
      if (!found.block) return { confirmations: 0 };
      const blockhash = Buffer.from(found.block, 'hex').reverse().toString('hex');
      return { blockhash, confirmations: node.chain.height - found.height + 1 };
    },
    async getrawtransaction() {
      throw failure(-5, 'No such mempool transaction. Use -txindex or provide a block hash');
    },
  };
  const call = async (method, params) => {
    await settle();
    return own[method] ? own[method](...params) : node.rpc.execute({ method, params });
  };
  await call('generate', [4]);
  const publish = async (data) => {
    await settle();
    const transaction = await wallet.send({ outputs: [{ value: 0, script: bcoin.Script.fromNulldata(data) }] });
    await node.mempool.addTX(transaction).catch(() => {});
    return transaction;
  };
  return { call, publish, node, wallet };
}

function calendar(chain, url) {
  const varint = (value) => (value < 0x80 ? [value] : [(value & 0x7f) | 0x80, ...varint(value >> 7)]);
  const sized = (bytes) => [...varint(bytes.length), ...bytes];
  const [append, prepend] = [0xf0, 0xf1].map((tag) => (bytes) => [tag, ...sized(bytes)]);
  const attest = (tag, payload) => [0, ...Buffer.from(tag, 'hex'), ...sized(payload)];
  // By commitment, the transaction that holds it.
  const published = new Map();
  return {
    submit(digest) {
      const nonce = crypto.randomBytes(16);
      published.set(sha256(Buffer.concat([digest, nonce])).toString('hex'), null);
      return Buffer.from([...append(nonce), 0x08, ...attest('83dfe30d2ef90c8e', sized(Buffer.from(url())))]);
    },
    async publish() {
      for (const [commitment, transaction] of published) {
        published.set(commitment, transaction ?? (await chain.publish(Buffer.from(commitment, 'hex'))));
      }
    },
    async upgrade(commitment) {
      const transaction = published.get(commitment);
      const found = transaction && (await chain.wallet.getTX(transaction.hash('hex')));
      if (!found?.block) return null;
      const raw = transaction.toNormal();
      const at = raw.indexOf(commitment, 0, 'hex');
      const steps = [...prepend(raw.subarray(0, at)), ...append(raw.subarray(at + 32)), 0x08, 0x08];
      let level = (await chain.node.chain.getBlock(found.block)).txs.map((it) => it.hash());
      for (let index = level.findIndex((it) => it.equals(transaction.hash())); level.length > 1; index >>= 1) {
        if (level.length % 2) level.push(level.at(-1));
        steps.push(...(index % 2 ? prepend : append)(level[index ^ 1]), 0x08, 0x08);
        level = level.flatMap((left, at, all) => (at % 2 ? [] : [sha256(sha256(Buffer.concat([left, all[at + 1]])))]));
      }
      return Buffer.from([...steps, ...attest('0588960d73d71901', varint(found.height))]);
    },
  };
}

async function ethereum() {
  const platform = `${process.platform}-${process.arch === 'x64' ? 'amd64' : process.arch}`;
  const program = path.join(process.env.NODE_PATH, `@foundry-rs/anvil-${platform}/bin/anvil`);
  // With two slots in an epoch, a block is finalized four blocks later.
  const anvil = spawn(program, '--host 127.0.0.1 --port 0 --no-mining --slots-in-an-epoch 2 --accounts 1'.split(' '));
  process.on('exit', () => anvil.kill());
  let printed = '';
  const url = await new Promise((resolve) => {
    anvil.stdout.on('data', (text) => {
      const listening = /Listening on (\S+)\s/.exec((printed = (printed + text).slice(-4096)));
      if (listening) resolve(`http://${listening[1]}`);
    });
  });
  const forward = async (method, params) => {
    const body = JSON.stringify({ jsonrpc: '2.0', id: 1, method, params });
    const reply = await (await fetch(url, { method: 'POST', headers: { 'content-type': 'application/json' }, body })).json();
    if (reply.error) throw failure(reply.error.code, reply.error.message);
    return reply.result;
  };
  return async (method, params) => {
    if (method === 'eth_sendRawTransaction') return broadcast(params[0], () => forward(method, params));
    const result = await forward(method, params);
    if (method === 'eth_signTransaction') seen.signed.push(result);
    return result;
  };
}

async function broadcast(transaction, send) {
  const hold = faults.hold;
  const result = hold === 'before' ? null : await send();
  if (!seen.broadcast.includes(transaction)) seen.broadcast.push(transaction);
  if (!hold) return result;
  seen.held++;
  return never();
}

function control(changes) {
  if ('hold' in changes) seen.held = 0;
  Object.assign(faults, changes);
  return JSON.stringify(seen);
}

async function rpc(call, body) {
  const { id, method, params } = JSON.parse(body);
  try {
    return JSON.stringify({ id, result: (await call(method, params)) ?? null, error: null });
  } catch (error) {
    return JSON.stringify({ id, result: null, error: { code: Number(error.code) || -26, message: error.message } });
  }
}

async function main() {
  process.on('SIGTERM', () => process.exit());
  const server = http.createServer();
  const url = () => `http://127.0.0.1:${server.address().port}`;
  const [stamp, [eth, btc]] = [authority(), await Promise.all([ethereum(), bitcoin()])];
  const stamps = calendar(btc, () => `${url()}/calendar`);
  const answer = async ([service, action, argument], body) => {
    if (service === 'tsa') return stamp(body);
    if (service === 'bitcoin') return rpc(btc.call, body);
    if (service === 'ethereum') return rpc(eth, body);
    if (service === 'control') return control(JSON.parse(body));
    if (action === 'digest') return stamps.submit(body);
    if (action === 'publish') return stamps.publish().then(() => '{}');
    return stamps.upgrade(argument);
  };
  server.on('request', async (request, response) => {
    const words = request.url.split('/').slice(1);
    const body = Buffer.concat(await request.toArray());
    if (faults.down.includes(words[0])) return response.writeHead(503).end();
    const reply = await answer(words, body);
    response.writeHead(reply ? 200 : 404, { 'content-type': 'application/json' }).end(reply);
  });
  server.listen(0, '127.0.0.1', () => console.log(`listening at ${url()}`));
}

main();
