package process

import (
	"fmt"
	"os"
	"slices"
	"strconv"
	"strings"
	"syscall"

	"golang.org/x/sys/unix"
)

// StopSignal is a signal that stops the application, in addition to SIGTERM and SIGINT. The zero
// value is none. It can be the value of a flag.
type StopSignal syscall.Signal

// possibleStopSignals are the signals with which applications are known to stop.
var possibleStopSignals = []syscall.Signal{
	syscall.SIGHUP, syscall.SIGINT, syscall.SIGQUIT, syscall.SIGTERM,
	syscall.SIGUSR1, syscall.SIGUSR2, syscall.SIGWINCH,
}

// Set accepts a signal in the spellings of Docker's STOPSIGNAL, such as SIGWINCH, WINCH and 28.
func (s *StopSignal) Set(text string) error {
	signal := unix.SignalNum("SIG" + strings.TrimPrefix(strings.ToUpper(text), "SIG"))
	if number, err := strconv.Atoi(text); err == nil {
		signal = syscall.Signal(number)
	}
	if !slices.Contains(possibleStopSignals, signal) {
		var names []string
		for _, possible := range possibleStopSignals {
			names = append(names, unix.SignalName(possible))
		}
		return fmt.Errorf("must be one of %s", strings.Join(names, ", "))
	}
	*s = StopSignal(signal)
	return nil
}

// Type implements pflag.Value.
func (*StopSignal) Type() string { return "signal" }

// String implements pflag.Value.
func (s *StopSignal) String() string { return unix.SignalName(syscall.Signal(*s)) }

// stops reports whether a signal certainly stops the application.
func (s *StopSignal) stops(signal os.Signal) bool {
	return slices.Contains([]os.Signal{syscall.SIGTERM, syscall.SIGINT, syscall.Signal(*s)}, signal)
}
