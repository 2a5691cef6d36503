// Opens every page of the console, tries its actions, and reports problems. ../console.go starts the cluster, and
// runs this once for each stage.
import { asAdmin, browser, check, faults, look, patience, visit } from './harness.mjs'
import { checkDoubleClick, checkSearch, checkWaiters } from './locks.mjs'
import { checkOutageEvents, checkRefusedRemoval, checkRemoval } from './nodes.mjs'
import { checkAggregatorPages, checkDrop, checkErrors, checkWorkers } from './records.mjs'
import { checkApplication, checkChangedPassword, checkPrometheus, checkViewer } from './users.mjs'

const { PASSWORD, GUEST, README, SHORT } = process.env

const dataPages = {
  locks: '/locks', wanted: '/locks?by=wanted', search: '/locks?match=worker-3', lock: '/lock?key=job%3A1', semaphore: '/lock?key=uploads', free: '/lock?key=nothing',
  holder: '/holder?name=worker-3', sessions: '/sessions', references: '/references', resource: '/resource?name=totals',
  records: '/records',
}
const pages = {
  overview: '/', metrics: '/hour', group: '/group?name=east', node: '/node?name=east-1', stopped: '/node?name=west-2', leave: '/leave?name=east-3', moves: '/moves',
  ...dataPages,
}
const views = SHORT === 'true' ? [[390, 'light']] : [[1280, 'light'], [1280, 'dark'], [390, 'light'], [390, 'dark']]

// lookAtAll checks every page in every view. judge checks the content of each page.
async function lookAtAll(stage, username, password, judge) {
  // Pages wait for their timeouts in an outage, so several are opened at once.
  const names = Object.keys(pages), lanes = stage === 'outage' ? 6 : 1
  await Promise.all(Array.from({ length: lanes }, (_, lane) => visit(username, password, {}, async (page, open) => {
    for (const name of names.filter((_, i) => i % lanes === lane)) {
      await open(pages[name])
      await judge(name, page)
      for (const [width, colorScheme] of views) {
        await page.setViewportSize({ width, height: 900 })
        await page.emulateMedia({ colorScheme })
        if (['metrics', 'node'].includes(name) && username !== 'guest') {
          await page.reload()
          await page.locator('#charts canvas').first().waitFor(patience) // the first samples come after ten seconds
        }
        await look(page, `${stage}-${name}-${width}-${colorScheme}`)
      }
    }
  })))
}

const awaitOverview = text => asAdmin(async (page, open, main) => { await open('/'); await main.getByText(text).waitFor(patience) }) // the page refreshes itself
// On a busy machine a read can time out, and the next refresh succeeds.
const loads = async (_, page) => {
  if (await page.locator('main[data-once]:has(.failure, .unknown)').count()) await page.locator('#live').click()
  await page.locator('main:not(:has(.failure, .unknown))').waitFor(patience)
}
const withText = judge => async (name, page) => judge(name, await page.locator('main').innerText())
const claimsNothing = /Not held|No lock|No session|No resource|No process|No unclaimed|No records|No native|No matching|It holds no|not waiting for/

async function checkEncryption(page, open) {
  await open('/')
  const protocol = await page.evaluate(() => location.protocol + performance.getEntriesByType('navigation')[0].nextHopProtocol)
  check(protocol === 'https:h2', `the console is served by ${protocol}`)
}

async function checkRefresh(page, open, main) {
  const live = page.locator('#live'), refreshed = () => page.evaluate(() => new Promise(done => addEventListener('refreshed', () => done(), { once: true })))
  await open('/')
  await main.getByRole('link', { name: 'east-2', exact: true }).first().focus()
  await refreshed()
  check(await page.evaluate(() => document.activeElement.textContent) === 'east-2', 'the focus is lost when the page refreshes itself')

  await page.clock.install()
  await open('/')
  await page.evaluate(() => getSelection().selectAllChildren(document.querySelector('h1')))
  await page.clock.runFor(25000)
  await live.getByText(/^Paused · 2\d s ago/).waitFor()
  await page.getByText('Paused while text is selected').waitFor()
  await page.evaluate(() => getSelection().removeAllRanges())
  await live.getByText('Live').waitFor()

  await page.route('**/', route => route.fulfill({ body: 'not the console' }))
  await page.getByText('Disconnected from the node').waitFor()
  await page.unroute('**/')
  await live.getByText('Live').waitFor()
}

async function checkNavigation(page, open, main) {
  await open('/locks')
  await page.getByRole('link', { name: 'Most waiters' }).click()
  check((await page.locator('tbody tr').first().innerText()).startsWith('job:1'), 'the lock with most waiters is not the first one')
  await page.getByLabel('Find a lock').fill('User')
  await page.keyboard.press('Enter')
  await page.getByRole('link', { name: 'phonon_User.12345.lock' }).click()
  await main.getByText('5f1d7c2e-93ab').waitFor()
  await page.getByLabel('Find a lock').fill('worker-3')
  await page.keyboard.press('Enter')
  await page.getByRole('link', { name: 'worker-3', exact: true }).first().click()
  await main.getByText('job:10').waitFor()

  await open('/lock?key=uploads')
  await page.getByRole('link', { name: 'Next' }).click()
  await main.getByText('51–100 of 120').waitFor()
  await open('/references')
  await page.getByRole('link', { name: 'Views.home' }).click()
  await main.getByText('worker-4', { exact: true }).waitFor()

  await open('/')
  await page.getByRole('link', { name: /^Dead letters/ }).click()
  await page.getByLabel('Resource prefix').fill('Orders.')
  await page.keyboard.press('Enter')
  await main.getByText('Dead letters: resources that start with').waitFor()
  await look(page, 'dead-1280-light')
  await page.getByRole('link', { name: 'Orders.17' }).click()
  await main.getByText('\\x80\\x02<img src=x').waitFor()
  await look(page, 'record-1280-light')

  await open('/hour')
  await page.locator('.legend').first().waitFor(patience)
  const legends = await page.evaluate(() => [...document.querySelectorAll('.legend')].map(l => [...l.querySelectorAll('i')].map(i => i.style.color)))
  check(legends.every(colours => new Set(colours).size === colours.length), 'two lines of a chart have the same colour')
}

async function checkCharts(page, open, main) {
  const texts = selector => page.locator(selector).allInnerTexts()
  await open('/node?name=east-2')
  await page.locator('.chart').first().waitFor(patience)
  check(String(await texts('#charts h3')) === 'CPU,Memory,Free disk space', `the node page has the charts ${await texts('#charts h3')}`)
  await main.getByText(/[\d.]+ % of \d+ cores?/).waitFor()
  await main.getByText(/[\d.]+ [MG]iB free of/).waitFor()
  const asked = page.waitForRequest(/charts\.json.*node=east-2.*minutes=5/)
  await page.getByRole('link', { name: '5 min', exact: true }).click()
  await asked
  await page.getByRole('link', { name: 'All metrics' }).click()
  await page.locator('#charts > h2').first().waitFor(patience)
  check((await texts('#charts > h2')).slice(0, 3).join() === 'Commands,Resources,Replication', `the headings are ${await texts('#charts > h2')}`)
  check(String(await texts('.segments [aria-current]')) === 'east-2,5 min', 'the metrics page has lost the node or the time range')
}

// checkEventMarks draws a chart without and with an event in every second. The marks must leave its plot area alone.
async function checkEventMarks(page, open) {
  const from = 1_800_000_000, values = Array(30).fill(1), pictures = []
  for (const events of [[], Array.from({ length: 290 }, (_, i) => from + i)]) {
    const charts = [{ section: 'Commands', title: 'Flat', unit: '', by: 'node', lines: [{ name: 'a', style: 0, values }] }]
    const notes = events.map(() => 'a: the node is down')
    await page.route('**/charts.json*', route => route.fulfill({ json: { from, step: 10, events, notes, charts } }))
    await open('/hour')
    const chart = page.locator('.uplot'), area = await page.locator('.u-over').boundingBox()
    pictures.push([await page.screenshot({ clip: { ...area, height: area.height - 1 } }), await chart.screenshot()])
    await chart.hover()
    check((await chart.getAttribute('title')).includes('the node is down') === events.length > 0, 'the tooltip does not name the events')
    await page.mouse.move(0, 0)
  }
  check(pictures[0][0].equals(pictures[1][0]), 'event marks cover the plot area')
  check(!pictures[0][1].equals(pictures[1][1]), 'events are not marked')
}

async function checkActions(page, open, main) {
  await open('/lock?key=job%3A5')
  await page.getByRole('link', { name: 'Force release…' }).click()
  await page.getByLabel('Reason').fill('checked by the browser')
  await look(page, 'force-1280-light')
  await page.getByRole('button', { name: 'Force release' }).click()
  await main.getByText('The lock was released by force.').waitFor()
  await main.getByText('checked by the browser').waitFor()

  await open('/group?name=east')
  await main.locator('dd a').first().click()
  await page.getByRole('button', { name: 'Transfer' }).click()
  // The leadership of east may have moved since its page was read.
  const [, group] = (await main.getByText('Transferred leadership of').innerText(patience)).match(/leadership of (\w+)/)
  await open('/hour')
  await main.getByText(`PHONON.TRANSFER-LEADER ${group}`).first().waitFor(patience)
  await main.getByText('"job:5" of "worker-5" was released by force: checked by the browser').waitFor(patience)

  await open('/')
  await page.getByRole('link', { name: 'Placement' }).click()
  for (const of of ['keys', 'replicas']) {
    await page.getByRole('button', { name: `Pause moving ${of}` }).click()
    await main.getByText(`No ${of} move until you resume.`).waitFor()
    await page.getByRole('button', { name: `Resume moving ${of}` }).click()
    await main.getByText(`Resumed moving ${of}.`).waitFor()
  }
}

const stages = {
  readme: () => visit('default', PASSWORD, { viewport: { width: 1200, height: 600 } }, async (page, open) => {
    await open('/')
    await page.locator('.verdict.good').waitFor(patience)
    check(await page.locator('main :is(.warn, .bad)').count() === 0, 'the picture shows a problem')
    await page.screenshot({ path: README, fullPage: true })
  }),

  async healthy() {
    await awaitOverview('Deadlock: 2 clients')
    await lookAtAll('healthy', 'default', PASSWORD, loads)
    await lookAtAll('denied', 'guest', GUEST, withText((name, text) =>
      check(text.includes('Permission denied') && !claimsNothing.test(text), `${name} without permission: ${text.slice(0, 300)}`)))
    await visit('default', PASSWORD, { javaScriptEnabled: false }, async (page, open) => {
      for (const [path, text] of [['/', 'east-1'], ['/hour', 'The node has started'], ['/locks', 'job:1']]) check((await open(path)).includes(text), `${path} shows no ${text} without JavaScript`)
    })
    // These lanes leave each other's data alone, and mostly wait for refreshes.
    await Promise.all([
      [checkRefresh, checkNavigation, checkCharts, checkEventMarks, checkActions],
      [checkEncryption, checkSearch, checkWaiters, checkDoubleClick, checkWorkers, checkErrors, checkAggregatorPages],
    ].map(async steps => { for (const step of steps) await asAdmin(step) }))
    await Promise.all([checkViewer(), checkApplication(), checkPrometheus(), checkChangedPassword()])
    await asAdmin(checkDrop)
  },

  async degraded() {
    await awaitOverview('Degraded: west-2 is down')
    await asAdmin(async (page, open, main) => { await open('/hour'); await main.getByText('The node is down').first().waitFor(patience) })
    await asAdmin(async (page, open, main) => {
      check(/CPU\s+Unknown/.test(await open('/node?name=west-2')), 'a node that is down shows a current CPU figure')
      await main.locator('.chart').first().waitFor(patience) // its history outlives it
    })
    await asAdmin(checkRefusedRemoval)
    if (SHORT !== 'true') await lookAtAll('degraded', 'default', PASSWORD, loads)
  },

  async outage() {
    await awaitOverview('Unavailable:')
    await lookAtAll('outage', 'default', PASSWORD, withText((name, text) => {
      check(!claimsNothing.test(text), `${name} claims that there is nothing: ${text.slice(0, 300)}`)
      check(!(name in dataPages) || text.includes('could not be loaded'), `${name} shows no error: ${text.slice(0, 300)}`)
    }))
  },

  async recovered() {
    await Promise.all([checkOutageEvents, checkRemoval].map(asAdmin))
  },
}

await stages[process.argv[2]]()
await browser.close()
process.exitCode = faults.length ? 1 : 0
