package fsm

import (
	"strconv"

	"github.com/mqcluster/mqcluster/fsm/logpb"
	"google.golang.org/protobuf/proto"
)

// setUserProfile stores the profile of a connection that has no device record. To bound the number of records, each
// stored user has one, and all other clients share one for each port.
func (dt *deviceTable) setUserProfile(c *logpb.Claim, e *logpb.DeviceEvent) {
	name := c.User
	if dt.objects.users[name] == nil {
		name = "\x00" + strconv.Itoa(int(c.Port))
	}
	dt.batch.setProto(namedKey(keyProfile, name), &logpb.Device{
		User: e.User, Address: e.Address, Node: e.Node, ConnectedAt: e.Since, Connections: 1, Profile: c.Profile,
	})
}

// EachUserProfile calls f with the last connections of clients that have no device record. Each appears online while its
// user has any such connection, and always if it is anonymous. It may block on the disk.
func (s *Store) EachUserProfile(f func(Device)) error {
	online := map[string]bool{"": true}
	s.mu.Lock()
	for user := range s.state.devices.userConnections {
		online[user] = true
	}
	s.mu.Unlock()
	gen, err := s.acquireGeneration()
	if err != nil {
		return err
	}
	defer gen.release()
	return eachRecord(gen.db, keyProfile, func(_, v []byte) error {
		d := new(logpb.Device)
		if err := proto.Unmarshal(v, d); err != nil {
			return err
		}
		if !online[d.User] {
			d.OfflineStamp = 1
		}
		f(Device{UserDevicePrefix + d.User, d})
		return nil
	})
}
