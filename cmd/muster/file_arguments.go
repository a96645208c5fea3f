package main

import (
	"context"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"strconv"
	"syscall"

	"golang.org/x/sys/unix"
	"golang.org/x/term"
)

// maxLinks is how many symbolic links Linux follows in a path.
const maxLinks = 40

// fileArgument is what an argument FILE stands for, after its symbolic links were followed.
type fileArgument struct {
	name       string // as the user wrote it
	path       string // at the end of the links; need not exist
	descriptor int    // that this process has inherited, as for /dev/stdout and /dev/fd/3; negative for other files
}

// resolveFile follows the symbolic links of an argument, also to a file that does not exist yet.
func resolveFile(argument string) (fileArgument, error) {
	path := argument
	for range maxLinks {
		dir, name := filepath.Split(path)
		if n, err := strconv.Atoi(name); err == nil && (dir == "/dev/fd/" || dir == "/proc/self/fd/") {
			return fileArgument{argument, path, n}, nil
		}
		target, err := os.Readlink(path)
		if err != nil {
			return fileArgument{argument, path, -1}, nil //nolint:nilerr // It is no link. Opening it reports other problems.
		}
		if path = target; !filepath.IsAbs(target) {
			path = dir + target // filepath.Join would remove "..", which is wrong if dir is a link.
		}
	}
	return fileArgument{}, &fs.PathError{Op: "open", Path: argument, Err: syscall.ELOOP}
}

// open opens an existing file. It duplicates a descriptor: opening its path again would lose the position and the
// append mode, and fails for sockets and for the pipes of other users. Opening a named pipe waits for its other end.
func (f fileArgument) open(flag int) (*os.File, error) {
	if f.descriptor < 0 {
		return os.OpenFile(f.name, flag, 0)
	}
	// The descriptors that this process has opened itself are closed on exec. The caller can't mean those.
	if flags, err := unix.FcntlInt(uintptr(f.descriptor), unix.F_GETFD, 0); err != nil || flags&unix.FD_CLOEXEC != 0 {
		return nil, &fs.PathError{Op: "open", Path: f.name, Err: syscall.EBADF}
	}
	duplicate, err := unix.FcntlInt(uintptr(f.descriptor), unix.F_DUPFD_CLOEXEC, 0)
	if err != nil {
		return nil, &fs.PathError{Op: "open", Path: f.name, Err: err}
	}
	return os.NewFile(uintptr(duplicate), f.name), nil
}

// openInput opens an argument FILE for reading. The argument - is the standard input.
func openInput(argument string) (*os.File, error) {
	if argument == "-" {
		return fileArgument{name: "standard input", descriptor: syscall.Stdin}.open(os.O_RDONLY)
	}
	file, err := resolveFile(argument)
	if err != nil {
		return nil, err
	}
	return file.open(os.O_RDONLY)
}

// readInput reads all of an argument FILE, see [openInput].
func readInput(argument string) ([]byte, error) {
	file, err := openInput(argument)
	if err != nil {
		return nil, err
	}
	defer func() { _ = file.Close() }()
	return io.ReadAll(file)
}

func inputName(path string) string {
	if path == "-" {
		return "standard input"
	}
	return path
}

// sameFile reports whether two writers write to the same file, pipe or device.
func sameFile(a, b io.Writer) bool {
	stat := func(w io.Writer) (info fs.FileInfo) {
		if file, ok := w.(*os.File); ok {
			info, _ = file.Stat()
		}
		return info
	}
	return a == b || os.SameFile(stat(a), stat(b))
}

func isTerminal(stream any) bool {
	file, ok := stream.(*os.File)
	return ok && term.IsTerminal(int(file.Fd()))
}

// interruptible returns the result of work, or the error of ctx as soon as ctx ends. Nothing can cancel a system call
// that waits for the other end of a pipe, so work may continue until the process exits. It must need no cleanup.
func interruptible[T any](ctx context.Context, work func() (T, error)) (T, error) {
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
