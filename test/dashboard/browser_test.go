//go:build !race

package dashboard

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"sync"
	"testing"
	"time"

	"github.com/chromedp/cdproto/emulation"
	"github.com/chromedp/chromedp"

	"github.com/musterhq/muster/internal/testutil"
	"github.com/musterhq/muster/test/fakeservice"
	"github.com/musterhq/muster/test/subprocess"
	"github.com/musterhq/muster/test/testcluster"
)

const timeout = time.Minute

// browserHome is the home directory of all browsers. Chromium finds the trusted CAs in it.
var browserHome string

func TestMain(m *testing.M) {
	if subprocess.RunRole(map[string]subprocess.Role{fakeservice.Role: fakeservice.Run}) {
		return
	}
	var err error
	if browserHome, err = os.MkdirTemp("", "muster-browser"); err != nil {
		panic(err)
	}
	defer os.RemoveAll(browserHome)
	if err := os.MkdirAll(certificateDatabase(), 0o700); err != nil {
		panic(err)
	}
	testcluster.RunTests(m)
}

func certificateDatabase() string { return filepath.Join(browserHome, ".pki", "nssdb") }

// trustCA imports the CA of a cluster into the browsers, as a user does. They verify all certificates.
func trustCA(t testing.TB, file string) {
	t.Helper()
	testutil.RequireTools(t, "certutil")
	certutil := exec.CommandContext(t.Context(), "certutil", "-A", "-d", "sql:"+certificateDatabase(),
		"-n", file, "-t", "C,,", "-i", file)
	if output, err := certutil.CombinedOutput(); err != nil {
		t.Fatalf("certutil: %v: %s", err, output)
	}
}

// browser is one tab of Chromium. Exceptions and violations of the content security policy fail the test.
type browser struct {
	t   testing.TB
	ctx context.Context //nolint:containedctx // chromedp identifies the tab by it

	nginx map[string]string // base URLs, by the origin behind them
}

func findChromium(t testing.TB) string {
	t.Helper()
	if testing.Short() {
		t.Skip("starts a browser")
	}
	for _, name := range []string{"chromium", "chromium-browser", "google-chrome"} {
		if path, err := exec.LookPath(name); err == nil {
			return path
		}
	}
	testutil.SkipUnavailable(t, "chromium is not installed")
	return ""
}

func newBrowser(t testing.TB) *browser {
	t.Helper()
	ctx, stop := chromedp.NewExecAllocator(context.Background(), append(chromedp.DefaultExecAllocatorOptions[:],
		chromedp.ExecPath(findChromium(t)),
		chromedp.DisableGPU,
		chromedp.WSURLReadTimeout(timeout),
		chromedp.Flag("no-sandbox", os.Geteuid() == 0),
		chromedp.Flag("disable-component-update", true),
		chromedp.Flag("host-resolver-rules", "MAP remote.test 127.0.0.1, MAP * ~NOTFOUND, EXCLUDE 127.*"),
		chromedp.Env("HOME="+browserHome),
	)...)
	ctx, closeTab := chromedp.NewContext(ctx)
	messages := chromedp.Console(ctx)
	var console sync.WaitGroup
	console.Go(func() {
		for m, err := range messages {
			// The browser also logs failed requests, which the tests cause.
			if err == nil && m.Source != "network" && (m.IsException() || m.Type == "error") {
				t.Errorf("the page logged %s (%s:%d)", m.Text, m.URL, m.Line+1)
			}
		}
	})
	t.Cleanup(func() {
		closeTab()
		stop()
		console.Wait()
	})
	b := &browser{t, ctx, map[string]string{}}
	b.resize(desktop)
	return b
}

func run[T any](b *browser, action chromedp.Action[T]) T {
	b.t.Helper()
	ctx, cancel := context.WithTimeout(b.ctx, timeout)
	defer cancel()
	result, err := chromedp.Run(ctx, action)
	if err != nil {
		b.t.Fatal(err)
	}
	return result
}

// eval returns the value of a JavaScript expression, which may be a promise.
func eval[T any](b *browser, format string, args ...any) T {
	b.t.Helper()
	return run(b, chromedp.Evaluate[T](fmt.Sprintf(format, args...), chromedp.EvalAwaitPromise))
}

// open loads the dashboard of the node with a base URL.
func (b *browser) open(node string) { b.t.Helper(); run(b, chromedp.Navigate(b.throughNginx(node))) }

// show changes the view without a reload.
func (b *browser) show(view string) { b.t.Helper(); eval[string](b, "location.hash = %q", "#/"+view) }

func (b *browser) press(keys string) { b.t.Helper(); run(b, chromedp.KeyEvent(keys)) }

func (b *browser) click(selector string) {
	b.t.Helper()
	b.await(selector, "")
	eval[bool](b, "document.querySelector(%q).click(), true", selector)
}

func (b *browser) focus(selector string) {
	b.t.Helper()
	b.await(selector, "")
	eval[bool](b, "document.querySelector(%q).focus(), true", selector)
}

// await waits until a selector matches elements, and their text matches a regular expression.
func (b *browser) await(selector, pattern string) {
	b.t.Helper()
	const script = `new Promise(requestAnimationFrame).then(() => {
		const found = [...document.querySelectorAll(%q)];
		return {Found: found.length > 0, Text: found.map(e => e.innerText).join(' ').replace(/\s+/g, ' ').trim()};
	})`
	type result struct {
		Found bool
		Text  string
	}
	want := regexp.MustCompile(pattern)
	testutil.Eventually(b.t, timeout, func() error {
		if got := eval[result](b, script, selector); !got.Found || !want.MatchString(got.Text) {
			return fmt.Errorf("%s is %+v, want %q", selector, got, pattern)
		}
		return nil
	})
}

// recording has each text that a selector has had, however briefly.
type recording struct {
	b        *browser
	selector string
}

func (b *browser) record(selector string) recording {
	b.t.Helper()
	eval[bool](b, `{
		const texts = (window.recordings ??= {})[%[1]q] = new Set();
		const note = () => texts.add([...document.querySelectorAll(%[1]q)].map(e => e.textContent).join(' ').trim());
		new MutationObserver(note).observe(document, {subtree: true, childList: true, characterData: true});
		note();
	} true`, selector)
	return recording{b, selector}
}

// expectOnly fails the test unless all texts so far match a regular expression.
func (r recording) expectOnly(pattern string) {
	r.b.t.Helper()
	want := regexp.MustCompile(pattern)
	for _, text := range eval[[]string](r.b, "[...recordings[%q]]", r.selector) {
		if !want.MatchString(text) {
			r.b.t.Errorf("%s was %q, want only %q", r.selector, text, pattern)
		}
	}
}

// awaitOnScreen waits until a selector matches elements, and all can be seen without scrolling.
func (b *browser) awaitOnScreen(selector string) {
	b.t.Helper()
	const outside = `[...document.querySelectorAll(%q)].filter(e => {
		const {left, top, right, bottom, width} = e.getBoundingClientRect();
		return !width || Math.min(left, top, innerWidth - right, innerHeight - bottom) < 0;
	}).map(e => e.textContent)`
	b.await(selector, "")
	testutil.Eventually(b.t, timeout, func() error {
		if texts := eval[[]string](b, outside, selector); len(texts) > 0 {
			return fmt.Errorf("%s: %q is not on the screen", selector, texts)
		}
		return nil
	})
}

type screen struct{ width, height int64 }

var (
	desktop, laptop   = screen{1440, 900}, screen{1280, 800}
	phone, smallPhone = screen{390, 844}, screen{320, 568}
)

func (b *browser) resize(s screen) { b.t.Helper(); run(b, chromedp.EmulateViewport(s.width, s.height)) }

func (b *browser) setColorScheme(scheme string) {
	b.t.Helper()
	features := []*emulation.MediaFeature{{Name: "prefers-color-scheme", Value: scheme}}
	_, err := chromedp.Call(b.ctx, emulation.SetEmulatedMedia, emulation.SetEmulatedMediaParams{Features: features})
	if err != nil {
		b.t.Fatal(err)
	}
}

// inspect checks what holds for every view, on a phone and on a desktop.
// If MUSTER_SCREENSHOTS names a directory, it saves screenshots there.
func (b *browser) inspect(name string) {
	b.t.Helper()
	const problems = `[
		document.documentElement.scrollWidth > innerWidth && 'the page is wider than the screen',
		document.querySelectorAll('h1').length !== 1 && 'the page needs exactly one h1',
		[...document.querySelectorAll('.why, .now')].some(e => e.innerText && e.clientWidth < 140) &&
			'a column is too narrow',
		document.body.innerText.match(/.*(undefined|NaN|Invalid Date|\[object).*/)?.[0],
		...[...document.querySelectorAll('a, button, input')]
			.filter(e => !e.textContent && !e.ariaLabel && !e.labels?.length).map(e => 'no label: ' + e.outerHTML),
		...[...document.querySelectorAll('.plots text')].flatMap((a, n, all) => all.slice(0, n).filter(b => {
			const [r, s] = [a, b].map(e => e.getBoundingClientRect());
			return r.left < s.right && s.left < r.right && Math.abs(r.top - s.top) < 8;
		}).map(b => 'labels overlap: ' + a.textContent + ', ' + b.textContent)),
		...[...document.querySelectorAll('main *')].flatMap(e => [...e.childNodes]).flatMap(node =>
			[...node.data?.matchAll(/(?<!\S)(\w{1,15}-)*\w{1,15}(?!\S)/g) ?? []].filter(({0: name, index}) => {
				const range = new Range();
				range.setStart(node, index);
				range.setEnd(node, index + name.length);
				const lines = new Set([...range.getClientRects()].map(r => r.top)).size;
				return lines > name.split('-').length;
			}).map(([name]) => 'a word is broken: ' + name)),
	].filter(Boolean)`
	const afterDrawing = "new Promise(requestAnimationFrame).then(() => %s)"
	for _, width := range []int64{320, 641, 821, 1181} { // the narrowest of each layout in style.css
		b.resize(screen{width, desktop.height})
		for _, problem := range eval[[]string](b, afterDrawing, problems) {
			b.t.Errorf("%s at %d px: %s", name, width, problem)
		}
	}
	for _, variant := range []struct {
		suffix, scheme string
		screen         screen
	}{
		{"-small-phone", "light", smallPhone}, {"-laptop", "light", laptop},
		{"-phone-light", "light", phone}, {"-phone-dark", "dark", phone},
		{"-dark", "dark", desktop}, {"-light", "light", desktop},
	} {
		b.resize(variant.screen)
		b.setColorScheme(variant.scheme)
		for _, problem := range eval[[]string](b, afterDrawing, problems) {
			b.t.Errorf("%s%s: %s", name, variant.suffix, problem)
		}
		if dir := os.Getenv("MUSTER_SCREENSHOTS"); dir != "" {
			path := filepath.Join(dir, name+variant.suffix+".png")
			if err := os.WriteFile(path, run(b, chromedp.CaptureScreenshot()), 0o600); err != nil {
				b.t.Fatal(err)
			}
		}
	}
}
