//! Draws routines, like those into which a node translates the commands of Redis.

use raftkv_api::Attribute;
use raftkv_api::routine::ListPart;

use super::draw_ttl;
use crate::prelude::*;

impl Workload<'_> {
    pub fn routine(&mut self) -> Request {
        match self.random.below(12) {
            0..2 => self.reading_instruction().into(),
            2 => self.question_about_lifetime(),
            3..6 => self.writing_instruction().into(),
            6 => Instruction::DeleteList(Box::new(self.list_part())).into(),
            7 => Instruction::when(vec![self.each()], vec![self.writing_instruction(), Instruction::CompareInSlices])
                .into(),
            _ => self.branch().into(),
        }
    }

    /// The part mostly continues a staged list, which may belong to another caller. An unfinished list stays in the snapshots.
    fn list_part(&mut self) -> ListPart {
        let staged = self.checks.model.latest.lists.iter().map(|((_, list), staged)| (*list, staged.parts));
        let (list, number) = self.random.pick(&Vec::from_iter(staged.chain([(self.number, 0)])));
        ListPart { list, number, is_last: self.random.one_in(3), keys: self.several(1, 3, Self::shared_key) }
    }

    fn question_about_lifetime(&mut self) -> Request {
        match (self.random.below(4), self.lease()) {
            (0, _) => Instruction::ListLeases { after: LeaseId(0) }.into(),
            (1, Some(id)) => Request::LeaseTimeLeft(id),
            (_, Some(id)) => Instruction::Lease { id, with_keys: self.random.below(4) > 0 }.into(),
            (_, None) => Request::KeyTimeLeft(self.shared_key()),
        }
    }

    /// It always has a write, and so runs at the time of its entry, which the model knows.
    fn branch(&mut self) -> Instruction {
        let conditions = self.several(0, 2, Self::routine_condition);
        let mut then = vec![self.writing_instruction()];
        then.extend(self.several(0, 2, Self::instruction));
        Instruction::If { conditions, then, otherwise: self.several(0, 1, Self::instruction) }
    }

    fn instruction(&mut self) -> Instruction {
        match self.random.below(8) {
            0 => self.branch(),
            1 => Instruction::TimeLeft(self.shared_key()),
            2..5 => self.reading_instruction(),
            _ => self.writing_instruction(),
        }
    }

    fn reading_instruction(&mut self) -> Instruction {
        match self.random.below(8) {
            0..3 => Instruction::Get(self.any_key()),
            3 => Instruction::Length(self.any_key()),
            4 => Instruction::Count(self.range(Self::any_key)),
            5 => Instruction::Count(self.prefix(BULK_PREFIX.as_bytes())),
            _ => Instruction::Scan { scan: Box::new(self.scan()), at: None },
        }
    }

    pub fn writing_instruction(&mut self) -> Instruction {
        let (key, to) = (self.shared_key(), self.shared_key());
        match self.random.below(16) {
            0..2 => Instruction::Retime { key, expiry: self.expiry() },
            2..4 if key != to => Instruction::Copy { from: key, to },
            4..6 if key != to => Instruction::Move { from: key, to },
            6 => Instruction::Splice { key, offset: self.random.pick(&[None, Some(0), Some(20)]), bytes: "x".into() },
            7..9 => Instruction::Add { key, amount: self.amount() },
            9 => Instruction::Delete(key),
            10 => Instruction::DeleteRange(self.range(Self::shared_key)),
            11 => Instruction::Clear(self.range(Self::shared_key)),
            _ => Instruction::Put { key, value: self.number.to_string().into(), expiry: self.expiry() },
        }
    }

    fn expiry(&mut self) -> Expiry {
        match (self.random.below(4), self.lease()) {
            (0, _) => Expiry::Never,
            (1, _) => Expiry::Kept,
            (_, Some(id)) => Expiry::Lease(id),
            (_, None) => Expiry::AfterMs(draw_ttl(self.random).as_millis() as u64),
        }
    }

    fn routine_condition(&mut self) -> RoutineCondition {
        let key = self.any_key();
        match self.random.below(6) {
            0 => RoutineCondition::Exists(key),
            1 => RoutineCondition::Absent(key),
            2 => RoutineCondition::Ttl { key, how: self.comparison(), ms: self.random.pick(&[None, Some(500)]) },
            3 => RoutineCondition::Unchanged { key, since: self.revision() },
            _ => self.each(),
        }
    }

    fn each(&mut self) -> RoutineCondition {
        let attribute = match self.random.below(5) {
            0 => Attribute::Value("5".into()),
            1 => Attribute::Version(self.random.below(4) as i64),
            2 => Attribute::Created(self.revision().0 as i64),
            3 => Attribute::Modified(self.revision().0 as i64),
            _ => Attribute::Lease(self.lease().map_or(0, |id| id.0 as i64)),
        };
        RoutineCondition::Each { range: self.range(Self::any_key), how: self.comparison(), attribute }
    }
}
