// The browser, and the checks that apply to every page.
import { X509Certificate, createHash } from 'node:crypto'
import { accessSync, readFileSync } from 'node:fs'
import { delimiter, join } from 'node:path'
import { connect } from 'node:tls'
import { chromium } from 'playwright-core'

const { CONSOLE, RESP, CERTIFICATE, PASSWORD, PICTURES, CHROMIUM } = process.env
export const patience = { timeout: 60000 }
export const faults = []
const fault = text => { faults.push(text); console.log('WRONG: ' + text) }

function browserInPath() {
  for (const dir of process.env.PATH.split(delimiter)) {
    for (const name of ['chromium', 'chromium-browser', 'google-chrome']) {
      try { accessSync(join(dir, name)); return join(dir, name) } catch { /* try the next path */ }
    }
  }
  throw new Error('no chromium in PATH: install it, or name it in CHROMIUM')
}

// The browser trusts the nodes' key, and no other that it cannot verify.
const key = new X509Certificate(readFileSync(CERTIFICATE)).publicKey.export({ type: 'spki', format: 'der' })
export const browser = await chromium.launch({
  executablePath: CHROMIUM || browserInPath(),
  args: ['--disable-quic', '--disable-background-networking', '--disable-component-update', '--disable-sync', '--no-first-run',
    '--ignore-certificate-errors-spki-list=' + createHash('sha256').update(key).digest('base64')],
})

// visit opens pages as a user, and records every request to another host, and every error but the expected one.
export async function visit(username, password, { expected, ...options }, use) {
  const context = await browser.newContext({ httpCredentials: { username, password }, ...options })
  const page = await context.newPage()
  page.on('pageerror', e => fault(`${page.url()}: ${e.message}`))
  page.on('console', m => { if (m.type() === 'error' && !expected?.test(m.text())) fault(`${page.url()} logs: ${m.text()}`) })
  page.on('request', r => { if (!r.url().startsWith(CONSOLE) && !r.url().startsWith('data:')) fault(`${page.url()} requests ${r.url()}`) })
  const open = async path => { await page.goto(CONSOLE + path); return page.locator('main').innerText() }
  try {
    await use(page, open, page.locator('main'))
  } catch (e) {
    fault(`${username} at ${page.url()}: ${e.message}`)
  }
  await context.close()
}

export const desktop = { viewport: { width: 1280, height: 900 } }
export const asAdmin = use => visit('default', PASSWORD, desktop, use)
export const check = (ok, text) => { if (!ok) fault(text) }

// send runs an inline command on the node, which must reply OK.
export async function send(command) {
  const conn = connect({ host: '127.0.0.1', port: RESP.split(':')[1] })
  conn.write(`AUTH "${PASSWORD}"\r\n${command}\r\nQUIT\r\n`)
  const replies = (await conn.toArray()).join('')
  check(replies === '+OK\r\n'.repeat(3), `${command}: ${replies}`)
}

// look checks a page's layout, and for injected scripts and text with too little contrast.
export async function look(page, name) {
  const found = await page.evaluate(() => {
    const wrong = []
    if (document.documentElement.scrollWidth > innerWidth) wrong.push(`it is ${document.documentElement.scrollWidth} pixels wide, the window ${innerWidth}`)
    if (document.querySelectorAll('h1').length !== 1) wrong.push('it must have exactly one h1')
    if (document.querySelector('.top').offsetHeight > 100) wrong.push('its header has more than two lines')
    for (const table of document.querySelectorAll('table')) {
      if (table.checkVisibility() && table.offsetWidth > table.parentElement.clientWidth) wrong.push(`columns are cut off: ${table.innerText.slice(0, 40)}`)
    }
    if (document.body.innerText.includes('\u202e')) wrong.push('a name reverses its line')
    const cells = document.createTreeWalker(document.querySelector('main'), NodeFilter.SHOW_TEXT), range = document.createRange()
    while (cells.nextNode()) {
      const text = cells.currentNode
      if (innerWidth < 600 && text.parentElement.closest('td.name')) continue // the room for names depends on the font
      for (const word of text.data.matchAll(/\S+/g)) {
        if (word[0].length > (innerWidth < 600 ? 12 : 32)) continue // a long name may have to be broken
        for (const part of word[0].matchAll(/\w{2,}/g)) {
          range.setStart(text, word.index + part.index)
          range.setEnd(text, word.index + part.index + part[0].length)
          if (new Set([...range.getClientRects()].map(r => r.top)).size > 1) wrong.push(`the word ${word[0]} is broken`)
        }
      }
    }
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

// lookTwice checks a page on a phone and on a desktop.
export async function lookTwice(page, name) {
  for (const width of [390, 1280]) {
    await page.setViewportSize({ width, height: 900 })
    await look(page, `${name}-${width}-light`)
  }
}
