// examples/field-service in Chromium, with its own fleet and with that of the tutorials.

import assert from 'node:assert/strict';
import { execFileSync, spawn } from 'node:child_process';
import { once } from 'node:events';
import { readFileSync } from 'node:fs';
import { test } from 'node:test';
import { PACKAGE, PROGRAMS, WAIT_MS_MAX, becomes, findChromium, folder, installed, reservePort, startChromium, until } from './rig.js';

const ROOT = `${PACKAGE}/../..`;
const EXAMPLE = `${ROOT}/examples/field-service`;
const RECEIVED = 'Received by the truck';
const chromium = findChromium() || process.exit();
const blocks = (page, kind = 'sh') => readFileSync(`${ROOT}/${page}`, 'utf8').split(`\`\`\`${kind}\n`).slice(1).map((rest) => rest.split('```')[0]);
const [plain] = blocks('examples/field-service/README.md');
const [, names, , authority, build, serve, login, restart] = blocks('docs/guides/phones.md');
const trust = 'mkdir -p .pki/nssdb; certutil -d sql:.pki/nssdb -A -t C,, -n fleet -i authority.crt\n';
const certificate = `${names}ADDRESS=127.0.0.1\n${authority}${trust}`;

const freePorts = (length) => Promise.all(Array.from({ length }, reservePort));

/** Returns a function that pastes commands into one shell, with other ports, and returns their output. */
async function startShell(t) {
  const printed = ['8081', '8082', '8083', '8084', '11204', '11205'];
  const ports = await freePorts(printed.length);
  const env = { ...process.env, PATH: `${PROGRAMS}:${process.env.PATH}`, TMPDIR: folder(), PEAT_BROKER_PORT: ports[0], PEAT_IROH_BIND_PORT: ports[4] };
  const child = spawn('bash', ['-e'], { cwd: ROOT, env });
  const exit = once(child, 'exit');
  t.after(() => (child.stdin.end(), exit));
  child.stdin.write(`exec 2>&1; trap 'kill $(jobs -p) || true; wait' EXIT\n`);
  return (commands) => new Promise((resolve, reject) => {
    let output = '';
    child.stdout.removeAllListeners('data').on('data', (text) => (output += text).includes('\0') && resolve(output.split('\0')[0]));
    exit.then(() => reject(new Error(commands + output)));
    child.stdin.write(`{ ${commands.replace(/\b\d+\b/g, (number) => ports[printed.indexOf(number)] ?? number)}\n} </dev/null; printf '\\0'\n`);
  });
}

/** Runs a script that ends with `start`. `type` enters a command there, and waits for its end. */
async function startExample(t, script, data) {
  const ports = await freePorts(3);
  const env = { ...process.env, PATH: `${PROGRAMS}:${process.env.PATH}`, DATA: data, PORTS: ports.join(' ') };
  const child = spawn('bash', ['-ec', script.replace(/.*\n$/, 'exec env $&')], { cwd: ROOT, env });
  const exit = once(child, 'exit');
  process.on('exit', () => child.kill());
  t.after(() => (child.kill(), exit));
  let output = '';
  await new Promise((resolve, reject) => {
    for (const stream of [child.stdout, child.stderr]) stream.on('data', (text) => (output += text).includes('Ctrl-C') && resolve());
    exit.then(() => reject(new Error(output)));
  });
  const [dora, anna, ben, cem] = new Set(output.match(/http\S+#token=\S+/g));
  return {
    links: { dora, anna, ben, cem },
    async type(command) {
      output = '';
      child.stdin.write(`${command}\n`);
      await until(() => assert.ok(output.includes(`done: ${command}`), output));
    },
    async atHub(method, path) {
      const headers = { connection: 'close', authorization: `Bearer ${readFileSync(`${data}/admin.token`, 'utf8').trim()}` };
      const response = await fetch(`http://127.0.0.1:${ports[0]}/api/v1${path}`, { method, headers });
      assert.equal(response.status, 200);
      return response.json();
    },
  };
}

/** Returns a device for each link. */
async function openPages(t, links, env) {
  const browser = await startChromium(chromium, env);
  const errors = [];
  t.after(() => browser.close().then(() => assert.deepEqual(errors, [])));
  const pages = [];
  for (const link of links) {
    const page = await browser.newPage({ viewport: { width: link.includes('/dispatch') ? 1280 : 390, height: 844 }, hasTouch: !link.includes('/dispatch'), locale: 'en-US' });
    page.on('pageerror', (error) => errors.push(error)).setDefaultTimeout(WAIT_MS_MAX);
    await page.goto(link);
    await until(() => page.evaluate(async () => !!(await navigator.serviceWorker.getRegistration())?.active));
    pages.push(page);
  }
  return pages;
}

const card = (place, customer) => place.locator('article', { hasText: customer });
const truck = (page, number) => page.getByRole('region', { name: `Truck ${number}` });
const press = (place, name) => place.getByRole('button', { name, exact: true }).click();
const says = (page, status) => until(async () => assert.match(await page.getByRole('status').textContent(), status));
const lists = (place, ...customers) => becomes(async () => (await place.locator('h3').allTextContents()).sort(), customers);
const showsNote = (place, note) => becomes(() => place.getByLabel('Note').inputValue(), note);
const showsPhoto = (place, width) => becomes(() => place.locator('img').evaluateAll((images) => images.map((image) => image.naturalWidth)), [width]);
const shows = async (place, ...texts) => void (await Promise.all(texts.map((text) => place.getByText(text, { exact: true }).waitFor())));
const warns = (place, text) => until(async () => assert.match((await place.getByRole('alert').allInnerTexts()).join(' ').replace(/\s+/g, ' '), text));

/** `fields` has the values by their labels. */
async function add(page, customer, { Truck, ...fields } = {}) {
  await press(page, 'New order');
  const form = page.getByRole('dialog');
  for (const [label, value] of Object.entries({ Customer: customer, ...fields })) await form.getByLabel(label).fill(value);
  if (Truck) await form.getByLabel('Truck').selectOption(`truck-${Truck}`);
  await press(form, 'Add');
  await form.waitFor({ state: 'hidden' });
}

/** The photo shows a gauge, and its width tells the photos apart. */
async function complete(page, customer, note, width) {
  const visit = card(page, customer);
  await visit.getByLabel('Note').pressSequentially(note);
  const url = await page.evaluate((size) => {
    const canvas = Object.assign(document.createElement('canvas'), { width: size, height: size });
    const pen = canvas.getContext('2d');
    pen.scale(size / 20, size / 20);
    const shapes = { lightsteelblue: 'M0 0h20v20H0', goldenrod: 'M0 14h20v3H0', darkslategray: 'M9 14.5h2v-1a5.5 5.5 0 1 0-2 0', white: 'M10 12.7a4.6 4.6 0 1 0-.01 0', firebrick: 'M9.4 8l.8 .8l2.8-3.6' };
    for (const [fillStyle, path] of Object.entries(shapes)) Object.assign(pen, { fillStyle }).fill(new Path2D(path));
    return canvas.toDataURL();
  }, width);
  await visit.getByLabel('Add photo').setInputFiles({ name: 'visit.png', mimeType: 'image/png', buffer: Buffer.from(url.split(',')[1], 'base64') });
  await showsPhoto(visit, width);
  await press(visit, 'Complete');
  // The card shows an edit at once, but joins the completed ones only when the edit is stored.
  await becomes(() => page.locator('small.whole ~ article', { hasText: customer }).count(), 1);
  await showsPhoto(visit, width);
}

/** Checks that the page fits its screen. With `PICTURES`, also saves a screenshot in that folder. */
async function picture(page, name) {
  assert.ok(await page.evaluate(() => document.documentElement.scrollWidth <= innerWidth), `${name} is wider than its screen`);
  if (process.env.PICTURES) await page.screenshot({ path: `${process.env.PICTURES}/field-service-${name}.png`, fullPage: name === 'desk' });
}

async function setOffline(page, isOffline) {
  await page.context().setOffline(isOffline);
  await says(page, isOffline ? /^Offline/ : /^Up to date$/);
}

test('field service hands an order over, and loses no work', async (t) => {
  const { links, type, atHub } = await startExample(t, plain, folder());
  const [office, anna, cem] = await openPages(t, [links.dora, links.anna, links.cem]);
  const bakery = card(office, 'Miller Bakery');
  const choice = (text) => bakery.getByRole('group').filter({ hasText: text });
  const year = new Date().getFullYear() + 1;

  await t.test('due dates are timestamps, and sort the orders', async () => {
    await add(office, 'Harbor Hotel', { Task: 'Service the cold room', Address: '2 Quay Street', Due: `${year}-03-02T14:00`, Truck: 7 });
    await add(office, 'Miller Bakery', { Task: 'Inspect the gas oven', Address: '14 Mill Lane', Due: `${year}-03-02T09:30`, Truck: 7 });
    await add(office, 'Oak School', { Task: 'Replace the boiler valve', Address: '80 Park Road', Due: `${year}-03-02T11:00`, Truck: 8 });
    await add(office, 'City Clinic', { Task: 'Check the vaccine fridge', Address: '5 Station Square', Due: '2020-03-01T16:00', Truck: 7 });
    await becomes(() => anna.locator('h3').allTextContents(), ['City Clinic', 'Miller Bakery', 'Harbor Hotel']);
    await card(anna, 'City Clinic').getByText('Overdue').waitFor();
    const { documents } = await atHub('GET', `/documents/work-orders?filter=${encodeURIComponent('doc.due < now()')}`);
    assert.deepEqual(documents.map(({ document }) => new Date(document.due.$timestamp)), [new Date('2020-03-01T16:00')]);
    await complete(anna, 'City Clinic', 'Door seal replaced', 200);
    await card(office, 'City Clinic').getByText('Cargo at').waitFor();
  });

  await t.test('work of the first driver shows at the office after a handover', async () => {
    await setOffline(anna, true);
    await bakery.getByLabel('Hand over').selectOption('truck-8');
    await lists(cem, 'Miller Bakery', 'Oak School');
    await lists(truck(office, 8), 'Miller Bakery', 'Oak School');
    await complete(anna, 'Miller Bakery', 'Gas leak, shut off', 210);
    await picture(anna, 'phone');
    await setOffline(anna, false);
    await lists(anna, 'City Clinic', 'Harbor Hotel');
    await warns(bakery, /Anna did this work before hearing of the handover .*Note: “Gas leak, shut off”/);
    await showsPhoto(bakery.getByRole('alert'), 210);
    await choice('Status').waitFor();
    await shows(office, 'To review: Miller Bakery');
    await picture(office, 'desk');
    await showsNote(card(cem, 'Miller Bakery'), '');
  });

  await t.test('second driver gets what the office applies, and nothing else', async () => {
    for (const [text, button] of [['Status', 'Dismiss'], ['Note', 'Apply']]) {
      await press(choice(text), button);
      await choice(text).waitFor({ state: 'hidden' });
    }
    await press(bakery, 'Apply');
    await becomes(() => office.getByRole('alert').count(), 0);
    await showsNote(card(cem, 'Miller Bakery'), 'Gas leak, shut off');
    await showsPhoto(card(cem, 'Miller Bakery'), 210);
    await card(cem, 'Miller Bakery').getByRole('button', { name: 'Complete' }).waitFor();
  });

  await t.test('order that is handed back returns with all its work', async () => {
    await bakery.getByLabel('Hand over').selectOption('truck-7');
    await lists(cem, 'Oak School');
    await lists(truck(office, 7), 'City Clinic', 'Harbor Hotel', 'Miller Bakery');
    await showsNote(card(anna, 'Miller Bakery'), 'Gas leak, shut off');
    await showsPhoto(card(anna, 'Miller Bakery'), 210);
    assert.equal(await office.locator('.notice').count(), 0);
  });

  await t.test('note that has lost against another one can replace it', async () => {
    const [here, there] = [card(anna, 'Harbor Hotel'), card(office, 'Harbor Hotel')];
    const notes = ['Key is at the reception', 'Use the back door'];
    await setOffline(anna, true);
    await here.getByLabel('Note').fill(notes[0]);
    await there.getByLabel('Note').fill(notes[1]);
    await setOffline(anna, false);
    await warns(here, /changed this order at the same time/);
    const winner = await here.getByLabel('Note').inputValue();
    const loser = notes.find((note) => note !== winner);
    await warns(here, new RegExp(`^${loser === notes[0] ? 'You' : 'Dora'} .* Note: “${loser}” instead of “${winner}”`));
    await picture(anna, 'conflict');
    await press(here, 'Apply');
    await showsNote(there, loser);
    for (const page of [anna, office]) await becomes(() => page.getByRole('alert').count(), 0);
  });

  await t.test('refused note is one question, and can be corrected offline', async () => {
    const note = card(anna, 'Harbor Hotel').getByLabel('Note');
    await setOffline(anna, true);
    await note.fill('a'.repeat(500));
    await note.pressSequentially('long');
    await setOffline(anna, false);
    await warns(anna, /^Your work for Harbor Hotel is not saved Note: .*500 characters\. Note Send correction Discard$/);
    await showsNote(anna.getByRole('alert'), `${'a'.repeat(500)}long`);
    await anna.locator('article').last().scrollIntoViewIfNeeded();
    const { y, height } = await anna.getByRole('alert').boundingBox();
    assert.ok(y >= 0 && y + height <= anna.viewportSize().height, 'the refusal is off the screen');
    await picture(anna, 'refusal');
    await setOffline(anna, true);
    await anna.getByRole('alert').getByLabel('Note').fill('Fan <b>rattles</b>');
    await press(anna, 'Send correction');
    await showsNote(card(anna, 'Harbor Hotel'), 'Fan <b>rattles</b>');
    await setOffline(anna, false);
    await showsNote(card(office, 'Harbor Hotel'), 'Fan <b>rattles</b>');
    assert.equal(await anna.getByRole('alert').count(), 0);
  });

  await t.test('upload on a slow link shows its progress', async () => {
    const network = await cem.context().newCDPSession(cem);
    const limit = (uploadThroughput) => network.send('Network.emulateNetworkConditions', { offline: false, latency: 0, downloadThroughput: -1, uploadThroughput });
    await network.send('Network.enable');
    await limit(100_000);
    await card(cem, 'Oak School').getByLabel('Add photo').setInputFiles({ name: 'boiler.png', mimeType: 'image/png', buffer: Buffer.alloc(2 << 20) });
    const bar = cem.getByRole('progressbar', { name: 'Sending a photo' });
    await until(() => bar.evaluate(({ position }) => position > 0 && position < 1));
    await picture(cem, 'upload');
    await limit(-1);
    await cem.locator('footer').waitFor({ state: 'hidden' });
  });

  await t.test('sync shows until the node has answered', async () => {
    let release;
    const released = new Promise((resolve) => (release = resolve));
    await cem.routeWebSocket(/\/ws/, (socket) => socket.connectToServer().onMessage((message) => released.then(() => socket.send(message))));
    await cem.reload();
    await cem.getByRole('progressbar', { name: 'Loading work orders' }).waitFor();
    release();
    await cem.locator('footer').waitFor({ state: 'hidden' });
  });

  await t.test('work that has waited on a truck shows at an office that was away', async () => {
    const hotel = card(office, 'Harbor Hotel');
    await anna.route(`${new URL(links.dora).origin}/**`, (route) => route.abort());
    await type('cut truck-7');
    await card(anna, 'Harbor Hotel').getByLabel('Note').fill('Compressor is loud');
    await hotel.getByLabel('Hand over').selectOption('truck-8');
    await lists(truck(office, 8), 'Harbor Hotel', 'Oak School');
    await setOffline(office, true);
    await type('connect truck-7');
    await until(async () => assert.match(JSON.stringify(await atHub('GET', '/conflicts/work-orders')), /Compressor is loud/));
    await setOffline(office, false);
    await warns(hotel, /^Anna did this work .* Note: “Compressor is loud” instead of “/);
  });

  await t.test('handover without a node says so', async () => {
    await setOffline(office, true);
    const message = office.waitForEvent('dialog').then((dialog) => dialog.dismiss().then(() => dialog.message()));
    await bakery.getByLabel('Hand over').selectOption('truck-8');
    assert.match(await message, /needs a connection/);
  });
});

test('field service gets through a day of faults', async (t) => {
  const { links, type, atHub } = await startExample(t, plain, folder());
  const [office, phone, other] = await openPages(t, [links.dora, links.anna, links.cem]);
  const order = (customer) => card(office, customer);
  const idOf = async (customer) => (await atHub('GET', '/documents/work-orders')).documents.find(({ document }) => document.customer === customer).id;

  await t.test('types fit', () => void execFileSync('npm', ['run', '--silent', 'check'], { cwd: EXAMPLE, encoding: 'utf8' }));

  await t.test('orders reach their trucks, and a wrong one names its field', async () => {
    await add(office, 'Bakery', { Truck: 7 });
    await add(office, 'School', { Truck: 8 });
    await lists(phone, 'Bakery');
    await lists(other, 'School');
    await shows(order('Bakery'), RECEIVED);
    await add(office, 'X', { Truck: 7 });
    await warns(office, /^An order is not saved Customer: .*2 characters\. .*Status: “open”/);
    assert.equal(await office.getByRole('alert').getByLabel('Customer').inputValue(), 'X');
    await press(office, 'Discard');
  });

  await t.test('note, photo and temperature reach the office', async () => {
    await complete(phone, 'Bakery', 'at the gate', 40);
    await shows(order('Bakery'), RECEIVED, 'Done', /^Cargo at \d\.\d °C$/);
    await showsNote(order('Bakery'), 'at the gate');
    await showsPhoto(order('Bakery'), 40);
  });

  await t.test('urgent order reaches the phone although the uplink is dead', async () => {
    await type('cut truck-7');
    await add(office, 'Clinic', { Truck: 7 });
    await lists(phone, 'Bakery', 'Clinic');
    await shows(order('Clinic'), 'Not received yet');
    await type('connect truck-7');
    await shows(order('Clinic'), RECEIVED);
  });

  await t.test('work without a node survives a reload', async () => {
    await type('stop hub');
    await type('stop truck-7');
    await add(phone, 'Farm');
    await complete(phone, 'Clinic', 'ok', 50);
    await says(phone, /^Offline · unsent work$/);
    await phone.reload();
    await lists(phone, 'Bakery', 'Clinic', 'Farm');
    await type('start truck-7');
    await says(phone, /^Catching up$/);
  });

  await t.test('work on a lost disk comes from the phone again, and once', async () => {
    await type('wipe truck-7');
    // The empty truck turns the phone away until it has the rules of the hub.
    await phone.waitForResponse((response) => response.status() === 503);
    await type('start hub');
    await becomes(() => phone.getByRole('alert').count(), 2);
    await warns(phone, /Your work for Clinic is not saved The server has lost this.* Note: “ok”/);
    await picture(phone, 'lost');
    for (const customer of ['Farm', 'Clinic']) await press(phone.getByRole('alert').filter({ hasText: customer }), 'Send again');
    await shows(order('Clinic'), RECEIVED, 'Done', /^Cargo at/);
    await showsNote(order('Clinic'), 'ok');
    await showsPhoto(order('Clinic'), 50);
    await shows(order('Farm'), RECEIVED);
    assert.match(await idOf('Farm'), /^truck-7:/);
  });

  await t.test('unsent note keeps its author when the driver changes', async () => {
    await lists(phone, 'Bakery', 'Clinic', 'Farm');
    await setOffline(phone, true);
    await card(phone, 'Farm').getByLabel('Note').fill('mind the dog');
    await press(phone, 'Log out');
    await says(phone, /login link/);
    await phone.context().setOffline(false);
    await phone.goto(links.ben);
    await press(card(phone, 'Farm'), 'Complete');
    await shows(order('Farm'), 'Done', /^Cargo at/);
    await showsNote(order('Farm'), '');
    await phone.goto(links.anna);
    await showsNote(order('Farm'), 'mind the dog');
    const { changes } = await atHub('GET', `/documents/work-orders/${await idOf('Farm')}/history`);
    const authorOf = (field) => changes.find(({ fields }) => fields.includes(`doc.${field}`)).by;
    assert.deepEqual(['note', 'state', 'cargo_celsius'].map(authorOf), ['anna', 'ben', 'truck-7']);
  });

  await t.test('erased customer leaves the storage of both pages', async () => {
    const stores = (page) => page.context().storageState({ indexedDB: true }).then((state) => /Bakery|at the gate/.test(JSON.stringify(state)));
    await lists(phone, 'Bakery', 'Clinic', 'Farm');
    assert.ok(await stores(phone));
    await atHub('POST', `/documents/work-orders/${await idOf('Bakery')}/erase`);
    await lists(phone, 'Clinic', 'Farm');
    for (const page of [phone, office]) await becomes(() => stores(page), false);
  });
});

test('field service works with HTTPS and an own authority', { skip: !installed('certutil') }, async (t) => {
  const home = folder();
  const { links } = await startExample(t, `cd ${home}\n${certificate}CERT=node.crt KEY=node.key AUTHORITY=authority.crt ${EXAMPLE}/start\n`, home);
  assert.match(links.anna, /^https:/);
  const [office, phone] = await openPages(t, [links.dora, links.anna], { ...process.env, HOME: home });
  await add(office, 'Bakery', { Truck: 7 });
  await lists(phone, 'Bakery');
});

test('tutorials follow each other: two nodes, fleet, phone and Python', { skip: !installed('certutil') || !installed('jq') }, async (t) => {
  const paste = await startShell(t);
  for (const block of [...blocks('docs/guides/two-nodes.md'), ...blocks('docs/guides/fleet.md'), certificate, build, serve]) await paste(block);
  const links = new Set((await paste(login)).match(/https:\S+#token=\S+/g));
  await paste('for port in 8081 8083; do CURL_CA_BUNDLE=authority.crt ready https://$HOST:$port/api/v1; done');
  const [office, phone] = await openPages(t, links, { ...process.env, HOME: (await paste('pwd')).trim() });
  await says(phone, /^Up to date/);
  await add(office, 'Harbor', { Truck: 7 });
  const order = card(office, 'Harbor');
  await shows(order, RECEIVED);
  await card(phone, 'Harbor').waitFor();
  await setOffline(phone, true);
  await complete(phone, 'Harbor', 'x', 40);
  await says(phone, /^Offline · unsent work$/);
  await phone.reload();
  await phone.context().setOffline(false);
  await showsPhoto(order, 40);
  await shows(order, 'Done');
  await paste(restart);

  const [install, run, read, token] = blocks('docs/guides/python.md', 'sh needs=machines');
  await paste(`${install}${run}synced $T7 $M $N\n${token}`);
  await until(async () => assert.match(await paste(read), /cargo_celsius/));
});
