package datadir

import (
	"bytes"
	"encoding/json"
	"errors"
	"hash/crc32"
	"maps"
	"os"
	"strconv"

	"github.com/mqcluster/mqcluster/internal/atomicfile"
)

// checksumKey is the JSON member that holds a checksum of all other members, including those that this
// version does not know. A file that an early release wrote has none.
const checksumKey = "checksum"

var errChecksum = errors.New("wrong checksum")

// writeJSON writes an object with its checksum. It is durable on return.
func writeJSON(path string, v any) error {
	data, err := json.Marshal(v)
	if err != nil {
		return err
	}
	object, sum, err := parseObject(data)
	if err != nil {
		return err
	}
	object[checksumKey] = sum
	if data, err = json.MarshalIndent(object, "", "  "); err != nil {
		return err
	}
	return atomicfile.Write(path, 0o600, append(data, '\n'))
}

// readJSON decodes a JSON file into v, and verifies its checksum if it has one. It returns damage if the
// content is corrupt, and err if the file cannot be read.
func readJSON(path string, v any) (damage, err error) {
	data, err := os.ReadFile(path)
	if err != nil {
		return nil, err
	}
	object, sum, damage := parseObject(data)
	if stored, ok := object[checksumKey]; ok && stored != sum {
		damage = errChecksum
	}
	if damage == nil {
		damage = json.Unmarshal(data, v)
	}
	return damage, nil
}

// parseObject decodes a JSON object and computes its checksum, which ignores white space and key order.
func parseObject(data []byte) (object map[string]any, sum json.Number, err error) {
	dec := json.NewDecoder(bytes.NewReader(data))
	dec.UseNumber()
	if err := dec.Decode(&object); err != nil {
		return nil, "", err
	}
	covered := maps.Clone(object)
	delete(covered, checksumKey)
	canonical, err := json.Marshal(covered) // with sorted keys
	return object, json.Number(strconv.FormatUint(uint64(crc32.ChecksumIEEE(canonical)), 10)), err
}
