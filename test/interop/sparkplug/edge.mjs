// An edge node with one device, built on Eclipse Tahu's client. usage: node edge.mjs URL
// It prints its will, and then each message that it publishes, as "TOPIC QOS PAYLOAD" with the payload in hexadecimal.
import sparkplug from 'sparkplug-client';

const edge = sparkplug.newClient({
  serverUrl: process.argv[2], username: 'device', password: 'secret', clientId: 'edge', groupId: 'plant', edgeNode: 'edge',
  keepalive: 120, mqttOptions: { reconnectPeriod: 0 },
});
const print = m => console.log(m.topic, m.qos, m.payload.toString('hex'));
const payload = value => ({ timestamp: Date.now(), metrics: [{ name: 'count', type: 'Int32', value }] });
let count = 0;

function publishBirthsAndData() {
  edge.publishNodeBirth(payload(count++));
  edge.publishDeviceBirth('oven', payload(count++));
  for (let i = 0; i < 50; i++) edge.publishDeviceData('oven', payload(count++));
}

print(edge.mqttOptions.will);
edge.client.on('packetsend', packet => packet.cmd === 'publish' && print(packet));
edge.on('error', error => { throw error; });
// SUBACKs come in order, so this one shows that the client's own subscriptions to commands are active.
edge.on('birth', () => edge.subscribeTopic('unused', { qos: 0 }, publishBirthsAndData));
edge.on('ncmd', command => {
  if (command.metrics[0].name === 'Node Control/Rebirth') return publishBirthsAndData();
  // The library sends births only at QoS 0, whereas some edge nodes use QoS 1.
  edge.client.publish('spBv1.0/plant/NBIRTH/edge', Buffer.from(edge.encodePayload(payload(count++))), { qos: 1 });
});
