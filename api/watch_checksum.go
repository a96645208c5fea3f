package api

import (
	"hash/fnv"
	"strconv"

	"github.com/musterhq/muster/registry"
)

// A cluster that was started from older disks uses the indexes of the lost writes again. So a client
// that resumes a watch can get changes for another state than the one that it has. It notices that
// by the checksum in a [Bookmark].

// InstanceChecksum returns an instance's part of the checksum of a watch. It covers only fields that
// never change without an event.
func InstanceChecksum(i *registry.Instance) uint32 {
	return checksumOf(i.ModifyIndex, i.Service, i.ID, i.Address, strconv.Itoa(i.Port), string(i.Status))
}

// PolicyChecksum returns a policy's part of the checksum of a watch. It is 0 for nil.
func PolicyChecksum(p *registry.Policy) uint32 {
	if p == nil {
		return 0
	}
	return checksumOf(p.ModifyIndex, p.Service)
}

// checksumOf returns the 32-bit FNV-1a hash of a decimal index and fields, joined by spaces.
func checksumOf(modifyIndex uint64, fields ...string) uint32 {
	text := strconv.AppendUint(make([]byte, 0, 256), modifyIndex, 10)
	for _, field := range fields {
		text = append(text, ' ')
		text = append(text, field...)
	}
	hash := fnv.New32a()
	_, _ = hash.Write(text) // A hash never fails.
	return hash.Sum32()
}
