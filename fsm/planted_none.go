//go:build !plant_lose_epoch_fence && !plant_skip_pack_number && !plant_skip_qos2_record && !plant_will_twice && !plant_shared_member_local && !plant_will_late && !plant_shared_never_blocked && !plant_truncate_without_copy

package fsm

const planted = noFault
