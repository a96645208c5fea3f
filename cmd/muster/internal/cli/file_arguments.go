package cli

import (
	"context"
	"io/fs"
	"os"
	"path/filepath"
	"strconv"
	"syscall"

	"golang.org/x/sys/unix"
	"golang.org/x/term"

	"github.com/musterhq/muster/internal/textfile"
)

// maxLinks is how many symbolic links Linux follows in a path.
const maxLinks = 40

// FileArgument is what an argument FILE stands for, after its symbolic links were followed.
type FileArgument struct {
	name string // as the user wrote it
	Path string // at the end of the links; need not exist

	// Descriptor is the inherited file descriptor that a path such as /dev/stdout or /dev/fd/3
	// names. It is negative for other files.
	Descriptor int
}

// ResolveFile follows the symbolic links of an argument, also to a file that does not exist yet.
func ResolveFile(argument string) (FileArgument, error) {
	path := argument
	for range maxLinks {
		dir, name := filepath.Split(path)
		listsDescriptors := dir == "/dev/fd/" || dir == "/proc/self/fd/"
		if n, err := strconv.Atoi(name); err == nil && listsDescriptors {
			return FileArgument{name: argument, Path: path, Descriptor: n}, nil
		}

		target, err := os.Readlink(path)
		if err != nil {
			//nolint:nilerr // The path is no link. Opening it reports other problems.
			return FileArgument{name: argument, Path: path, Descriptor: -1}, nil
		}
		path = target
		if !filepath.IsAbs(target) {
			path = dir + target // filepath.Join would remove "..", which is wrong if dir is a link.
		}
	}
	return FileArgument{}, &fs.PathError{Op: "open", Path: argument, Err: syscall.ELOOP}
}

// Open opens an existing file, with a flag of [os.OpenFile].
// Opening a named pipe waits for its other end.
//
// Open duplicates an inherited descriptor. Opening its path again would lose the position and the
// append mode, and fails for sockets and for the pipes of other users.
func (f FileArgument) Open(flag int) (*os.File, error) {
	if f.Descriptor < 0 {
		return os.OpenFile(f.name, flag, 0)
	}
	// A descriptor with FD_CLOEXEC was opened by this process itself, so the user can't mean it.
	if flags, err := unix.FcntlInt(uintptr(f.Descriptor), unix.F_GETFD, 0); err != nil || flags&unix.FD_CLOEXEC != 0 {
		return nil, &fs.PathError{Op: "open", Path: f.name, Err: syscall.EBADF}
	}
	duplicate, err := unix.FcntlInt(uintptr(f.Descriptor), unix.F_DUPFD_CLOEXEC, 0)
	if err != nil {
		return nil, &fs.PathError{Op: "open", Path: f.name, Err: err}
	}
	return os.NewFile(uintptr(duplicate), f.name), nil
}

// OpenInput opens an argument FILE for reading. The argument - is the standard input.
func OpenInput(argument string) (*os.File, error) {
	if argument == "-" {
		return FileArgument{name: "standard input", Descriptor: syscall.Stdin}.Open(os.O_RDONLY)
	}
	file, err := ResolveFile(argument)
	if err != nil {
		return nil, err
	}
	return file.Open(os.O_RDONLY)
}

// ReadInput returns the text of an argument FILE; see [OpenInput] and [textfile.Read].
func ReadInput(argument string, limit textfile.Limit) ([]byte, error) {
	file, err := OpenInput(argument)
	if err != nil {
		return nil, err
	}
	defer func() { _ = file.Close() }()
	return textfile.Read(file, limit)
}

// InputName returns the name of an argument FILE for messages.
func InputName(path string) string {
	if path == "-" {
		return "standard input"
	}
	return path
}

// IsTerminal reports whether a reader or a writer is a terminal.
func IsTerminal(stream any) bool {
	file, ok := stream.(*os.File)
	return ok && term.IsTerminal(int(file.Fd()))
}

// Interruptible returns the result of work, or the error of ctx as soon as ctx ends. Nothing can
// cancel a system call that waits for the other end of a pipe, so work may continue until the
// process exits. It must need no cleanup.
func Interruptible[T any](ctx context.Context, work func() (T, error)) (T, error) {
	var result, none T
	done := make(chan error, 1)
	go func() {
		var err error
		result, err = work()
		done <- err
	}()
	select {
	case err := <-done:
		return result, err
	case <-ctx.Done():
		return none, ctx.Err()
	}
}
