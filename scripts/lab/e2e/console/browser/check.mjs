// Opens every page of the console, tries its actions, and reports problems. ../console.go starts the cluster.
import { accessSync } from 'node:fs'
import { delimiter, join } from 'node:path'
import { chromium } from 'playwright-core'

const { CONSOLE, PASSWORD, GUEST, STOPPED, PICTURES, SHORT, CHROMIUM } = process.env
const faults = []
const fault = text => { faults.push(text); console.log('WRONG: ' + text) }

function browserInPath() {
  for (const dir of process.env.PATH.split(delimiter)) {
    for (const name of ['chromium', 'chromium-browser', 'google-chrome']) {
      try { accessSync(join(dir, name)); return join(dir, name) } catch { /* try the next path */ }
    }
  }
  throw new Error('no chromium in PATH: install it, or name it in CHROMIUM')
}

const browser = await chromium.launch({
  executablePath: CHROMIUM || browserInPath(),
  args: ['--disable-quic', '--disable-background-networking', '--disable-component-update', '--disable-sync', '--no-first-run'],
})

// visit opens pages as a user, and records every error and every request to another host.
async function visit(username, password, options, use) {
  const context = await browser.newContext({ httpCredentials: { username, password }, ...options })
  const page = await context.newPage()
  page.on('pageerror', e => fault(`${page.url()}: ${e.message}`))
  page.on('console', m => { if (m.type() === 'error') fault(`${page.url()} logs: ${m.text()}`) })
  page.on('request', r => { if (!r.url().startsWith(CONSOLE) && !r.url().startsWith('data:')) fault(`${page.url()} requests ${r.url()}`) })
  const open = async path => { await page.goto(CONSOLE + path); return page.locator('main').innerText() }
  try {
    await use(page, open)
  } catch (e) {
    fault(`${username} at ${page.url()}: ${e.message}`)
  }
  await context.close()
}

const check = (ok, text) => { if (!ok) fault(text) }

// look checks a page for horizontal overflow, injected scripts, and text with too little contrast.
async function look(page, name) {
  const found = await page.evaluate(() => {
    const wrong = []
    if (document.documentElement.scrollWidth > innerWidth) wrong.push(`it is ${document.documentElement.scrollWidth} pixels wide, the window ${innerWidth}`)
    if (document.querySelectorAll('h1').length !== 1) wrong.push('it must have exactly one h1')
    if (window.hostile) wrong.push('a script in a client-supplied name was executed')
    const canvas = document.createElement('canvas').getContext('2d', { willReadFrequently: true })
    const rgb = (colour, below) => {
      canvas.fillStyle = below
      canvas.fillRect(0, 0, 1, 1)
      canvas.fillStyle = colour
      canvas.fillRect(0, 0, 1, 1)
      return [...canvas.getImageData(0, 0, 1, 1).data].slice(0, 3)
    }
    const light = c => c.map(v => v / 255).map(v => v <= 0.03928 ? v / 12.92 : ((v + 0.055) / 1.055) ** 2.4).reduce((sum, v, i) => sum + v * [0.2126, 0.7152, 0.0722][i], 0)
    const dark = matchMedia('(prefers-color-scheme: dark)').matches
    for (const e of document.querySelectorAll('body *')) {
      if (![...e.childNodes].some(n => n.nodeType === 3 && n.data.trim()) || !e.checkVisibility()) continue
      let paper = dark ? '#121212' : '#fff'
      for (let up = e; up; up = up.parentElement) {
        const own = getComputedStyle(up).backgroundColor
        if (!own.endsWith(', 0)') && own !== 'transparent') { paper = own; break }
      }
      const [a, b] = [light(rgb(getComputedStyle(e).color, paper)), light(rgb(paper, paper))].sort((x, y) => y - x)
      const contrast = (a + 0.05) / (b + 0.05)
      if (contrast < 4.5) wrong.push(`"${e.textContent.trim().slice(0, 30)}" has a contrast of ${contrast.toFixed(1)}`)
    }
    return wrong.slice(0, 5)
  })
  for (const text of found) fault(`${name}: ${text}`)
  if (PICTURES) await page.screenshot({ path: join(PICTURES, name + '.png'), fullPage: true })
}

const pages = {
  cluster: '/', hour: '/hour', locks: '/locks', wanted: '/locks?by=wanted', lock: '/lock?key=job%3A1', free: '/lock?key=nothing', holder: '/holder?name=worker-3', sessions: '/sessions',
  references: '/references', resource: '/resource?name=totals',
  group: '/group?name=east', node: '/node?name=east-1', stopped: '/node?name=' + STOPPED, leave: '/leave?name=east-1', moves: '/moves',
}
const views = SHORT === 'true' ? [[1200, 'light']] : [[375, 'light'], [800, 'dark'], [1300, 'light']]
for (const [width, colorScheme] of views) {
  await visit('default', PASSWORD, { viewport: { width, height: 900 }, colorScheme }, async (page, open) => {
    for (const [name, path] of Object.entries(pages)) {
      await open(path)
      if (name === 'hour') await page.locator('#charts canvas').first().waitFor({ timeout: 30000 }) // the charts get their first samples after ten seconds
      await look(page, `${name}-${width}-${colorScheme}`)
    }
  })
}

await visit('default', PASSWORD, {}, async (page, open) => {
  const main = page.locator('main')
  await open('/')
  await main.getByText(`node ${STOPPED} is`).waitFor({ timeout: 60000 }) // the page refreshes itself
  await main.getByRole('link', { name: 'east-2', exact: true }).first().focus()
  const before = await page.evaluate(() => { document.querySelector('main').dataset.same = 'yes'; window.renewed = 0; new MutationObserver(() => window.renewed++).observe(document.querySelector('main'), { childList: true }); return document.activeElement.textContent })
  await page.waitForFunction(() => window.renewed > 0, null, { timeout: 15000 })
  check(await page.evaluate(() => document.activeElement.textContent) === before, 'the focus is lost when the page refreshes itself')

  await open('/locks')
  await page.getByRole('link', { name: 'Most waiters' }).click()
  check((await page.locator('tbody tr, table tr').nth(1).innerText()).startsWith('job:1'), 'the lock with most waiters is not the first one')
  await page.getByLabel('Find a lock').fill('job:3')
  await page.keyboard.press('Enter')
  await page.getByRole('link', { name: 'job:3', exact: true }).click()
  await page.getByLabel('Find a lock').fill('worker-3')
  await page.keyboard.press('Enter')
  await main.getByText('Held or awaited by worker-3').waitFor()
  await page.getByRole('link', { name: 'worker-3' }).first().click()
  check((await main.innerText()).includes('job:10'), 'the page of a holder does not show all its locks')

  await open('/references')
  await page.getByRole('link', { name: 'totals' }).click()
  check((await main.innerText()).includes('process-2'), 'the page of a resource does not show its references')

  await open('/lock?key=job%3A5')
  await page.getByLabel('Reason').fill('checked by the browser')
  await page.getByRole('button', { name: 'Force release' }).click()
  await main.getByText('The lock was released by force.').waitFor()
  await main.getByText('checked by the browser').waitFor()

  await open('/node?name=east-1')
  const hand = page.getByRole('button', { name: 'Transfer' })
  if (await hand.count()) {
    await hand.click()
    await main.getByText('Transferred leadership of').waitFor({ timeout: 30000 })
    await open('/hour')
    await main.getByText('phonon.transfer-leader', { exact: false }).first().waitFor({ timeout: 15000 })
  }
  await open('/hour')
  await main.getByText('the node does not answer').first().waitFor({ timeout: 15000 })
  await main.getByText('job:5 of worker-5 was released by force: checked by the browser').first().waitFor({ timeout: 15000 })

  await open('/')
  await page.getByRole('link', { name: 'Placement and migrations' }).click()
  for (const of of ['keys', 'replicas']) {
    await page.getByRole('button', { name: `Pause moving ${of}` }).click()
    await main.getByText(`No ${of} move until you resume.`).waitFor()
    await page.getByRole('button', { name: `Resume moving ${of}` }).click()
    await main.getByText(`Resumed moving ${of}.`).waitFor()
  }
})

await visit('default', PASSWORD, { javaScriptEnabled: false }, async (page, open) => {
  for (const [path, text] of [['/', 'east-1'], ['/hour', 'the node has started'], ['/locks', 'job:1']]) check((await open(path)).includes(text), `${path} shows no ${text} without JavaScript`)
})

await visit('guest', GUEST, {}, async (page, open) => {
  for (const path of ['/locks', '/sessions', '/hour', '/group?name=east']) {
    const text = await open(path)
    check(text.includes('NOPERM') && !text.includes('job:'), `want NOPERM at ${path} for a user without permission, got: ${text.slice(0, 200)}`)
  }
  const reply = await page.request.post(CONSOLE + '/lock', { form: { key: 'job:1', token: '1', reason: 'x' }, headers: { 'Sec-Fetch-Site': 'same-origin' }, maxRedirects: 0 })
  check(decodeURIComponent(reply.headers().location || '').includes('Nothing+was+changed:+NOPERM'), 'a user without permission force-released a lock: ' + reply.headers().location)
})

await browser.close()
console.log(faults.length ? `${faults.length} problems` : `${Object.keys(pages).length} pages at ${views.length} widths, and their actions: ok`)
process.exitCode = faults.length ? 1 : 0
