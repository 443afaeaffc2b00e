package mosquitto

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"math"
)

// MaxDatabaseSize limits a persistence file, in bytes. It allows about ten million retained messages.
const MaxDatabaseSize = min(2<<30, math.MaxInt)

// LoadDatabase reads a persistence file into memory, except for a long run of zeros at its end, whose length
// it returns. It rejects a file that is too large or has the wrong header before allocating memory for it.
func LoadDatabase(f io.ReaderAt, size int64) (data []byte, trailingZeros int64, err error) {
	if size > MaxDatabaseSize {
		return nil, 0, fmt.Errorf("the file has %d bytes, but the limit is %d: this is too large for a mosquitto database; check that you specified the right file", size, int64(MaxDatabaseSize))
	}
	begin := make([]byte, min(size, int64(len(dbMagic))))
	if _, err := f.ReadAt(begin, 0); err != nil && !errors.Is(err, io.EOF) {
		return nil, 0, err
	}
	if size > 0 && !bytes.Equal(begin, dbMagic) {
		return nil, 0, fmt.Errorf("%w: the file header is invalid", ErrDatabase)
	}
	end, err := endOfData(f, size)
	if err != nil {
		return nil, 0, err
	}
	data = make([]byte, end)
	n, err := io.ReadFull(io.NewSectionReader(f, 0, end), data)
	if err != nil && !errors.Is(err, io.EOF) {
		return nil, 0, fmt.Errorf("the file ended after %d of %d bytes; stop mosquitto before importing: %w", n, end, err)
	}
	return data, size - end, nil
}

// endOfData returns the file's length without its trailing zeros. It keeps at least 64 KiB of them, if there
// are that many, because the last record may end in zeros.
func endOfData(f io.ReaderAt, size int64) (int64, error) {
	const block = 64 << 10
	buffer, zero := make([]byte, block), make([]byte, block)
	end := size
	for end > block {
		if _, err := f.ReadAt(buffer, end-block); err != nil && !errors.Is(err, io.EOF) {
			return 0, err
		}
		if !bytes.Equal(buffer, zero) {
			break
		}
		end -= block
	}
	return min(end+block, size), nil
}
