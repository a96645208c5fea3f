package registry

import "regexp"

// Exit says how a process has ended.
type Exit struct {
	// Status is the exit status, from 0 to 255. It is 0 if a signal has terminated the process.
	Status int `json:"status"`

	// Signal is the name of the signal that has terminated the process, such as "SIGKILL", or empty.
	Signal string `json:"signal,omitempty"`
}

const maxExitStatus = 255

// Signals are stored by name, because their numbers differ between operating systems.
var signalName = regexp.MustCompile(`^SIG[A-Z0-9]{1,12}$`)

// Failed reports whether the process was terminated by a signal or has returned a status other than 0.
func (e Exit) Failed() bool { return e != Exit{} }

// Validate returns an [InvalidError] if no process can have ended like this.
func (e Exit) Validate() error {
	switch {
	case e.Signal == "":
		return validateRange("exit.status", e.Status, 0, maxExitStatus)
	case !signalName.MatchString(e.Signal):
		return invalid("exit.signal", "must be the name of a signal, such as SIGKILL, not %.32q", e.Signal)
	case e.Status != 0:
		return invalid("exit.status", "must be 0 or missing if a signal has terminated the process")
	}
	return nil
}
