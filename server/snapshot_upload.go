package server

import (
	"errors"
	"fmt"
	"io"
	"os"
	"syscall"

	"github.com/musterhq/muster/api/fault"
)

// saveUpload copies an uploaded snapshot to a file before it is restored, because the upload may be
// slow or invalid. The file has no name, so that it disappears when it is closed or the process
// exits.
func (s *Server) saveUpload(upload io.Reader) (io.ReadSeekCloser, error) {
	file, err := os.CreateTemp(s.config.DataDir, "restore-*.tmp")
	if err != nil {
		return nil, fmt.Errorf("create temporary snapshot file: %w", err)
	}
	err = os.Remove(file.Name())
	if err == nil {
		_, err = io.Copy(&reservingWriter{to: file, diskFull: s.disk.Err}, upload)
	}
	if err == nil {
		_, err = file.Seek(0, io.SeekStart)
	}
	if err != nil {
		_ = file.Close()
		return nil, err
	}
	return file, nil
}

// reservingWriter refuses to write while the free disk space is below the reserve.
type reservingWriter struct {
	to       io.Writer
	diskFull func() error
}

func (w *reservingWriter) Write(b []byte) (int, error) {
	if err := w.diskFull(); err != nil {
		return 0, err
	}
	n, err := w.to.Write(b)
	if errors.Is(err, syscall.ENOSPC) {
		err = fmt.Errorf("%w: %w", fault.ErrDiskFull, err)
	}
	return n, err
}
