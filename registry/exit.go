package registry

import "regexp"

// Exit describes how a process terminated.
type Exit struct {
	// Status is the exit status, from 0 to 255. It is 0 if the process was terminated by a signal.
	Status int `json:"status"`

	// Signal is the name of the signal that terminated the process, such as "SIGKILL". It is empty
	// if the process exited on its own.
	Signal string `json:"signal,omitempty"`
}

const maxExitStatus = 255

// Signals are stored by name, because their numbers differ between operating systems.
var signalName = regexp.MustCompile(`^SIG[A-Z0-9]{1,12}$`)

// Failed reports whether the process was terminated by a signal or exited with a non-zero status.
func (e Exit) Failed() bool { return e != Exit{} }

// Validate returns an [InvalidError] if Status is not between 0 and 255, if Signal is malformed, or
// if both Status and Signal are set.
func (e Exit) Validate() error {
	switch {
	case e.Signal == "":
		return validateRange("exit.status", e.Status, 0, maxExitStatus)
	case !signalName.MatchString(e.Signal):
		return invalid("exit.signal", "must be a signal name such as SIGKILL, not %.32q", e.Signal)
	case e.Status != 0:
		return invalid("exit.status", "must be 0 or omitted if the process was terminated by a signal")
	}
	return nil
}
