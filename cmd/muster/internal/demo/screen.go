package demo

import (
	"bufio"
	"fmt"
	"io"
	"os"
	"strings"
	"time"

	"golang.org/x/sys/unix"
	"golang.org/x/term"
)

const (
	plainInterval = 5 * time.Second // between two status lines without a terminal
	clearLine     = "\r\x1b[K"
	red           = "\x1b[31m"
	green         = "\x1b[32m"
	defaultColor  = "\x1b[0m"
)

// screen prints lines and a status, and reads keys. In a terminal, the status is the last line and
// is updated in place. Without a terminal, the status is printed at intervals.
type screen struct {
	out  io.Writer
	keys chan rune

	input      int         // file descriptor
	saved      *term.State // the mode of the terminal before; nil without a terminal
	lastStatus time.Time
}

func openScreen(in *os.File, out io.Writer) *screen {
	s := &screen{out: out, keys: make(chan rune), input: int(in.Fd())}
	if group, err := unix.IoctlGetInt(s.input, unix.TIOCGPGRP); err == nil && group != unix.Getpgrp() {
		return s // A background job would be stopped if it read from the terminal.
	}
	if supportsEscapeCodes(out) {
		s.saved, _ = term.MakeRaw(s.input) // It fails if the input is not a terminal.
	}

	// A read of the standard input can't be canceled, so this goroutine may end only with the
	// process.
	go func() {
		reader := bufio.NewReader(in)
		for {
			key, _, err := reader.ReadRune()
			if err != nil {
				return
			}
			s.keys <- key
		}
	}()
	return s
}

// supportsEscapeCodes reports whether out is a terminal that can clear a line.
func supportsEscapeCodes(out io.Writer) bool {
	file, ok := out.(*os.File)
	if !ok {
		return false
	}
	return term.IsTerminal(int(file.Fd())) && os.Getenv("TERM") != "dumb"
}

func (s *screen) println(line string) {
	if s.saved != nil {
		line = clearLine + line + "\r"
	}
	fmt.Fprintln(s.out, line)
}

// Write prints whole lines above the status.
func (s *screen) Write(text []byte) (int, error) {
	for line := range strings.Lines(string(text)) {
		s.println(strings.TrimSuffix(line, "\n"))
	}
	return len(text), nil
}

func (s *screen) setStatus(status, color string) {
	if s.saved == nil {
		if time.Since(s.lastStatus) >= plainInterval {
			s.lastStatus = time.Now()
			s.println(status)
		}
		return
	}
	if width, _, err := term.GetSize(s.input); err == nil && width > 0 {
		status = status[:min(len(status), width-1)] // A wrapped line could not be cleared.
	}
	if os.Getenv("NO_COLOR") == "" {
		status = color + status + defaultColor
	}
	fmt.Fprint(s.out, clearLine+status)
}

func (s *screen) close() {
	if s.saved != nil {
		fmt.Fprint(s.out, clearLine)
		_ = term.Restore(s.input, s.saved)
	}
}
