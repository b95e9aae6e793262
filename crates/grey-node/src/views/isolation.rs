//! The reason why a worker cannot enforce the isolation level `full`.

use grey_core::{FullObstacle, LimitsObstacle, SIGNS_V2_TAG};

/// Why a worker with these tags cannot enforce the level `full`. `FullObstacle::NoLimits` has the number of
/// `SIGNS_V2_TAG`, which every worker announces, so it counts only beside an obstacle to limits.
pub(crate) fn full_obstacle(tags: &[u16]) -> Option<FullObstacle> {
    let has_limits = LimitsObstacle::among(tags).is_none();
    let is_obstacle = |tag: &u16| *tag != SIGNS_V2_TAG || !has_limits;
    let tags: Vec<u16> = tags.iter().copied().filter(is_obstacle).collect();
    FullObstacle::among(&tags)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn signature_tag_is_no_obstacle_to_full_isolation() {
        let (signs, no_root) = (SIGNS_V2_TAG, FullObstacle::NoPrivateRoot);
        for (tags, expected) in [
            (&[][..], None),
            (&[signs], None),
            (&[signs, no_root.tag()], Some(no_root)),
            (&[LimitsObstacle::NotDelegated.tag(), signs], Some(FullObstacle::NoLimits)),
        ] {
            assert_eq!(full_obstacle(tags), expected, "{tags:x?}");
        }
    }
}
